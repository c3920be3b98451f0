//! The Prometheus metrics of the shard sets that a client serves.

use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

/// The metrics of all sets, by the label `set`.
#[derive(Debug, Clone)]
pub(crate) struct ShardMetrics {
    owned: IntGaugeVec,
    handed_off: IntCounterVec,
    lost: IntCounterVec,
}

/// The metrics of one set.
pub(super) struct SetMetrics {
    pub(super) owned: IntGauge,
    pub(super) handed_off: IntCounter,
    pub(super) lost: IntCounter,
}

impl ShardMetrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let counter = |name: &str, help: &str| {
            let counter = IntCounterVec::new(Opts::new(name, help), &["set"])?;
            registry.register(Box::new(counter.clone())).map(|()| counter)
        };
        let owned = Opts::new("quorate_shards_owned", "Shards that this process serves.");
        let owned = IntGaugeVec::new(owned, &["set"])?;
        registry.register(Box::new(owned.clone()))?;
        Ok(Self {
            owned,
            handed_off: counter(
                "quorate_shards_handed_off_total",
                "Completed handoffs of shards.",
            )?,
            lost: counter(
                "quorate_shards_lost_total",
                "Shards that ended without a complete handoff.",
            )?,
        })
    }

    pub(super) fn of(&self, set: &str) -> SetMetrics {
        SetMetrics {
            owned: self.owned.with_label_values(&[set]),
            handed_off: self.handed_off.with_label_values(&[set]),
            lost: self.lost.with_label_values(&[set]),
        }
    }
}
