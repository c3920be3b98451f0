//! The lists of keys, pools, allocations, alerts, roles and accounts.

use quorate_core::{
    Key, KeyRange, Kind, Need, Pool, PoolUse, Reason, Record, Rejection, State, Versioned,
    internal::range_need,
};
use quorate_proto::{
    ConvertError, ErrorDetails,
    convert::{
        self,
        key::required_range,
        pool::{allocation_id, sums},
        record::{record, record_without_value},
    },
    v1,
};

use super::{Header, List, Outcome, pager::Pager};

impl List for v1::RangeRequest {
    type Response = v1::RangeResponse;

    fn need(&self) -> Result<Need, ConvertError> {
        self.range().map(range_need)
    }

    fn range(&self) -> Result<KeyRange, ConvertError> {
        required_range(self.selector.clone(), "selector")
    }

    fn limit(&self) -> Option<u32> {
        Some(self.limit)
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        if self.created_max != 0 {
            return Err(ConvertError::new("created_max", "cannot be combined with pages").into());
        }
        let range = self.range()?;
        let counts = (self.count_only || !self.without_count) && pager.is_first();
        let count = if counts { pager.visible.count(state, &range) } else { 0 };
        let show = if self.keys_only { record_without_value } else { record };
        let records = match self.count_only {
            true => Vec::new(),
            false => pager.records(state, &range, |key, found| Some(show(key, found))),
        };
        Ok(v1::RangeResponse { header, records, more: pager.next.is_some(), count: count as u64 })
    }
}

impl List for v1::ListPoolsRequest {
    type Response = v1::ListPoolsResponse;

    fn need(&self) -> Result<Need, ConvertError> {
        self.range().map(range_need)
    }

    fn range(&self) -> Result<KeyRange, ConvertError> {
        Ok(match self.name.as_str() {
            "" => KeyRange::all(Kind::Pool),
            text => KeyRange::Single(Key::pool(&convert::name(text, "name")?)),
        })
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let pools = pager.records(state, &self.range()?, |key, found| pool(state, key, found));
        if pools.is_empty() && !self.name.is_empty() {
            let message = format!("no pool {}", self.name);
            return Err(ErrorDetails::from(Rejection::new(Reason::NotFound, message)).into());
        }
        Ok(v1::ListPoolsResponse { header, pools })
    }
}

impl List for v1::ListAllocationsRequest {
    type Response = v1::ListAllocationsResponse;

    fn need(&self) -> Result<Need, ConvertError> {
        self.range().map(range_need)
    }

    fn range(&self) -> Result<KeyRange, ConvertError> {
        Ok(match self.pool.as_str() {
            "" => KeyRange::all(Kind::Allocation),
            text => KeyRange::of_pool(&convert::name(text, "pool")?),
        })
    }

    fn limit(&self) -> Option<u32> {
        Some(self.limit)
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        if !self.after.is_empty() {
            pager.start_after(&Key::allocation(&allocation_id(&self.after, "after")?));
        }
        let allocations = plain(state, &self.range()?, pager);
        Ok(v1::ListAllocationsResponse { header, allocations, more: pager.next.is_some() })
    }
}

impl List for v1::ListAlertsRequest {
    type Response = v1::ListAlertsResponse;

    fn range(&self) -> Result<KeyRange, ConvertError> {
        Ok(KeyRange::all(Kind::Alert))
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        Ok(v1::ListAlertsResponse { header, alerts: plain(state, &self.range()?, pager) })
    }
}

impl List for v1::ListAccessRequest {
    type Response = v1::ListAccessResponse;

    fn range(&self) -> Result<KeyRange, ConvertError> {
        Ok(KeyRange::all(Kind::Role))
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let roles = plain(state, &self.range()?, pager);
        let accounts = plain(state, &KeyRange::all(Kind::Account), pager);
        Ok(v1::ListAccessResponse { header, roles, accounts })
    }
}

/// Takes the records of a range as they are stored.
pub(super) fn plain(state: &State, range: &KeyRange, pager: &mut Pager) -> Vec<v1::Record> {
    pager.records(state, range, |key, found| Some(record(key, found)))
}

fn pool(state: &State, key: &Key, found: &Versioned<Record>) -> Option<v1::PoolSummary> {
    let name = key.id::<Pool>()?;
    let none = PoolUse::default();
    let in_use = state.pool_use(&name).unwrap_or(&none);
    let tenants = in_use.tenants.iter().map(|(name, tenant)| {
        let granted = Some(sums(&tenant.granted));
        (name.to_string(), v1::TenantUse { granted, allocations: tenant.allocations })
    });
    Some(v1::PoolSummary {
        pool: Some(record(key, found)),
        granted: Some(sums(&in_use.granted)),
        grants: in_use.grants,
        waiting: in_use.allocations - in_use.grants,
        tenants: tenants.collect(),
    })
}
