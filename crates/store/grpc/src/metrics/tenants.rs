//! Metrics of the use and the waits of tenants.
//!
//! Invariant: a pool has series for its first [`TENANTS_MAX`] tenants by name. The rest are summed under one label.

use std::collections::BTreeMap;

use prometheus::proto::Metric;
use quorate_core::{Allocation, KeyRange, Name, Pool, RecordValue as _, State};

use super::{
    family::{float, gauge_sample},
    state::OTHERS,
};

const TENANTS_MAX: usize = 32;

/// Totals for a scrape, by pool and tenant.
#[derive(Debug, Default)]
pub(super) struct Tenants(BTreeMap<(Name, String), Totals>);

#[derive(Debug, Clone, Default)]
struct Totals {
    granted: BTreeMap<Name, u64>,
    waiting: u64,
    since_ms: Option<u64>,
}

impl Tenants {
    /// Adds a pool, of which these resources are shown.
    pub(super) fn add<'a>(
        &mut self,
        state: &State,
        (name, pool): (&Name, &Pool),
        resources: impl Iterator<Item = &'a Name>,
    ) {
        let empty =
            Totals { granted: resources.map(|it| (it.clone(), 0)).collect(), ..Totals::default() };
        let mut tenants: BTreeMap<&str, Totals> =
            pool.tenants.keys().take(TENANTS_MAX).map(|it| (it.as_str(), empty.clone())).collect();
        let range = KeyRange::of_pool(name);
        for allocation in state.range(&range).filter_map(|(_, it)| Allocation::of(&it.value)) {
            let tenant = allocation.tenant.as_str();
            let is_shown =
                tenants.contains_key(tenant) || !pool.tenants.contains_key(&allocation.tenant);
            let totals = tenants
                .entry(if is_shown { tenant } else { OTHERS })
                .or_insert_with(|| empty.clone());
            if allocation.grant().is_some() {
                totals
                    .granted
                    .iter_mut()
                    .for_each(|(it, sum)| *sum = sum.saturating_add(allocation.amount.get(it)));
            } else {
                totals.waiting += 1;
                totals.since_ms =
                    totals.since_ms.into_iter().chain([allocation.waiting_since_ms]).min();
            }
        }
        self.0.extend(
            tenants.into_iter().map(|(tenant, totals)| ((name.clone(), tenant.to_owned()), totals)),
        );
    }

    pub(super) fn usage(&self) -> Vec<Metric> {
        let samples = self.0.iter().flat_map(|((pool, tenant), totals)| {
            totals.granted.iter().map(move |(resource, sum)| {
                gauge_sample(
                    &[("pool", pool.as_str()), ("resource", resource.as_str()), ("tenant", tenant)],
                    float(*sum),
                )
            })
        });
        samples.collect()
    }

    pub(super) fn waiting(&self) -> Vec<Metric> {
        self.samples(|it| Some(float(it.waiting)))
    }

    pub(super) fn waiting_since(&self) -> Vec<Metric> {
        self.samples(|it| Some(float(it.since_ms?) / 1e3))
    }

    fn samples(&self, value: impl Fn(&Totals) -> Option<f64>) -> Vec<Metric> {
        let samples = self.0.iter().filter_map(|((pool, tenant), totals)| {
            Some(gauge_sample(&[("pool", pool.as_str()), ("tenant", tenant)], value(totals)?))
        });
        samples.collect()
    }
}
