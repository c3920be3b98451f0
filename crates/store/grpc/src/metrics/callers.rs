//! Requests and bytes by caller. They show a client whose many requests are each too fast for the log.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use prometheus::{
    Registry,
    core::{Collector, Desc},
    proto::MetricFamily,
};
use quorate_core::AccountName;
use tokio::time::Instant;

use super::family::{counters, desc};
use crate::identity::Identity;

const REQUESTS: (&str, &str) = (
    "quorate_caller_requests_total",
    "Requests by account, or by IP address without one. Up to 200 recent callers have a series.",
);
const CALLERS_MAX: usize = 200;
/// A caller that is idle for this long gives up its series.
const IDLE_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Caller {
    Account(AccountName),
    Address(IpAddr),
    Others,
}

#[derive(Debug, Default)]
struct Usage {
    requests: u64,
    bytes: u64,
    /// The first scrape after its last request.
    idle_since: Option<Instant>,
}

/// The counters. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct CallerMetrics {
    usage: Arc<Mutex<BTreeMap<Caller, Usage>>>,
    desc: Arc<Desc>,
}

impl CallerMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let this = Self { usage: Arc::default(), desc: Arc::new(desc(REQUESTS.0, REQUESTS.1)) };
        registry.register(Box::new(this.clone())).expect("the name is valid and distinct");
        this
    }

    pub(crate) fn add(&self, identity: &Identity, requests: u64, bytes: usize) {
        let caller = identity
            .account()
            .cloned()
            .map(Caller::Account)
            .or_else(|| Some(Caller::Address(identity.from()?.ip())));
        let mut all = self.usage.lock();
        let caller = caller.filter(|it| all.len() < CALLERS_MAX || all.contains_key(it));
        let usage = all.entry(caller.unwrap_or(Caller::Others)).or_default();
        *usage = Usage {
            requests: usage.requests + requests,
            bytes: usage.bytes + bytes as u64,
            idle_since: None,
        };
    }
}

impl Collector for CallerMetrics {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let (mut all, now) = (self.usage.lock(), Instant::now());
        all.retain(|_, usage| now - *usage.idle_since.get_or_insert(now) < IDLE_MAX);
        let name = |caller: &Caller| match caller {
            Caller::Account(account) => account.to_string(),
            Caller::Address(address) => address.to_string(),
            Caller::Others => "(others)".to_owned(),
        };
        // An account can be named like an address.
        let mut sums = BTreeMap::<String, (u64, u64)>::new();
        for (caller, usage) in all.iter() {
            let sum = sums.entry(name(caller)).or_default();
            *sum = (sum.0 + usage.requests, sum.1 + usage.bytes);
        }
        drop(all);
        let series: Vec<_> =
            sums.iter().map(|(name, sum)| ([("caller", name.as_str())], sum)).collect();
        vec![
            counters(
                REQUESTS.0,
                REQUESTS.1,
                series.iter().map(|(labels, sum)| (&labels[..], sum.0)),
            ),
            counters(
                "quorate_caller_bytes_total",
                "Bytes that a caller has written and read, except in watches and backups.",
                series.iter().map(|(labels, sum)| (&labels[..], sum.1)),
            ),
        ]
    }
}
