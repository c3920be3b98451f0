//! Counters of controller activity, and the reasons that keep a controller from acting.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_plan::internal::ReasonCause;

/// Activity counters of this coordinator's controllers. Clones share the counters.
#[derive(Debug, Clone, Default)]
pub struct Activity(Arc<Mutex<BTreeMap<ControllerName, ControllerCounts>>>);

impl Activity {
    /// Returns the current counters of `controller`.
    #[must_use]
    pub fn counts(&self, controller: ControllerName) -> ControllerCounts {
        self.0.lock().get(&controller).cloned().unwrap_or_default()
    }

    pub(crate) fn note(
        &self,
        controller: ControllerName,
        change: impl FnOnce(&mut ControllerCounts),
    ) {
        change(self.0.lock().entry(controller).or_default());
    }
}

/// A controller's counters since this coordinator started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ControllerCounts {
    /// Number of reconcile passes.
    pub looks: u64,
    /// Total time spent in reconcile passes, including planning.
    pub planned: Duration,
    /// Number of actions taken, keyed by the labels in [`ControllerName::actions`].
    pub done: BTreeMap<&'static str, u64>,
    /// Number of commands rejected because the state had changed or a limit was reached.
    pub refused: u64,
    /// Why the controller was paused at its last reconcile pass. `None` if it was not.
    pub held: Option<HoldReason>,
    /// Number of records the controller is waiting on. Only the connection manager sets this.
    pub waiting: usize,
}

/// Identifies one of the leader's controllers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ControllerName {
    /// Grants partitions without an owner to workers.
    Assigner,
    /// Moves partitions to better-suited workers.
    Balancer,
    /// Retries connections, and marks those that no worker reports on as broken.
    ConnectionManager,
    /// Grants and revokes the resources of pools.
    Distributor,
    /// Autoscales the number of instances of a process.
    Scaler,
    /// Splits partitions that are too large, and merges those that are too small.
    Partitioner,
    /// Garbage-collects stale worker records and partition targets.
    Janitor,
}

impl ControllerName {
    /// All controllers.
    pub const ALL: [Self; 7] = [
        Self::Assigner,
        Self::Balancer,
        Self::ConnectionManager,
        Self::Distributor,
        Self::Scaler,
        Self::Partitioner,
        Self::Janitor,
    ];

    /// Returns the name that the change history uses for this controller.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Assigner => "assigner",
            Self::Balancer => "balancer",
            Self::ConnectionManager => "connection-manager",
            Self::Distributor => "distributor",
            Self::Scaler => "scaler",
            Self::Partitioner => "partitioner",
            Self::Janitor => "janitor",
        }
    }

    /// Returns the metric labels of this controller's actions.
    #[must_use]
    pub fn actions(self) -> &'static [&'static str] {
        match self {
            Self::Assigner => &["granted"],
            Self::Balancer => &["evacuate", "placement", "overload", "balance", "traffic"],
            Self::ConnectionManager => &["connecting", "broken", "failed"],
            Self::Distributor => &["granted", "revoked", "ended", "required"],
            Self::Scaler => &["up", "down"],
            Self::Partitioner => &["split", "merge"],
            Self::Janitor => &["worker", "target"],
        }
    }

    /// Returns the reasons for which this controller can be paused.
    #[must_use]
    pub fn hold_reasons(self) -> &'static [HoldReason] {
        match self {
            Self::Assigner => &HoldReason::ALL[..1],
            Self::ConnectionManager | Self::Distributor => &HoldReason::ALL[..2],
            Self::Scaler | Self::Partitioner | Self::Janitor => &HoldReason::ALL[..3],
            Self::Balancer => &HoldReason::ALL,
        }
    }
}

impl fmt::Display for ControllerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Why a controller is paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum HoldReason {
    /// This coordinator is not the leader, or has not been the leader for long enough.
    NotLeading,
    /// The setting that enables the controller is 0.
    Disabled,
    /// The setting `maintenance` is 1.
    Maintenance,
    /// The maximum number of partition moves is in flight.
    UnderWay,
    /// Workers are outside the tolerance, and partitions are in their cooldown.
    Cooldown,
    /// A worker that has just joined, or keeps restarting, gets no partitions yet.
    WorkerBackoff,
    /// Partitions wait for their owners, in a restart grace or after a mass loss.
    AwaitingWorkers,
    /// Failed moves have closed the gate.
    GateClosed,
}

impl HoldReason {
    /// All reasons. Those that more controllers can have come first.
    pub const ALL: [Self; 8] = [
        Self::NotLeading,
        Self::Disabled,
        Self::Maintenance,
        Self::UnderWay,
        Self::Cooldown,
        Self::WorkerBackoff,
        Self::AwaitingWorkers,
        Self::GateClosed,
    ];

    /// Returns the label used in metrics. It is also the cause in the explanation of a partition that stays for this reason.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotLeading => "not_leading",
            Self::Disabled => ReasonCause::Disabled.as_str(),
            Self::Maintenance => ReasonCause::Maintenance.as_str(),
            Self::UnderWay => ReasonCause::UnderWay.as_str(),
            Self::Cooldown => ReasonCause::Cooldown.as_str(),
            Self::WorkerBackoff => ReasonCause::WorkerBackoff.as_str(),
            Self::AwaitingWorkers => ReasonCause::AwaitingWorkers.as_str(),
            Self::GateClosed => ReasonCause::GateClosed.as_str(),
        }
    }
}

/// Why the balancer moves a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum MoveCause {
    /// The partition must be evacuated from its worker.
    Evacuate,
    /// The worker does not meet the partition's requirements, or owns another partition of its
    /// anti-affinity group.
    Placement,
    /// The worker is short of a resource.
    Overload,
    /// The worker has more than its share of the load.
    Balance,
    /// The move brings the partition closer to those it exchanges messages with.
    Traffic,
}

impl MoveCause {
    /// All causes.
    pub const ALL: [Self; 5] =
        [Self::Evacuate, Self::Placement, Self::Overload, Self::Balance, Self::Traffic];

    /// Returns the label used in metrics and in the change history.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Evacuate => "evacuate",
            Self::Placement => "placement",
            Self::Overload => "overload",
            Self::Balance => "balance",
            Self::Traffic => "traffic",
        }
    }
}

impl fmt::Display for MoveCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
