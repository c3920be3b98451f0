//! The kinds of reasons, with their stable names.

/// The kind of a [`Reason`](super::Reason).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReasonCause {
    /// No worker of its set or network has registered.
    NoWorker,
    /// The workers that could run it are down.
    WorkersDown,
    /// The workers that could run it accept no partitions, as in a drain.
    WorkersClosed,
    /// No worker has the labels that it requires.
    Labels,
    /// No worker's account may run it.
    Permission,
    /// No worker has its components.
    Components,
    /// No worker declares a resource that it needs, or has enough of it left.
    Resources,
    /// Its workers have as many shards as their capacities allow.
    Full,
    /// The worker that would fit is reserved for another partition.
    Reserved,
    /// Its anti-affinity group has used up the workers or zones.
    Apart,
    /// A setting limits what the worker that would fit may hold.
    Limit,
    /// Its pool has not granted what it needs.
    Pool,
    /// It waits for its last owner.
    RestartGrace,
    /// Its owners keep dying.
    CrashLoop,
    /// Most of its fleet was lost.
    MassLoss,
    /// Its former owner may be about to return from an outage.
    Outage,
    /// Workers have failed with it, or the better worker fails with its partitions.
    Failed,
    /// It is a new shard whose parent has yet to split.
    Resize,
    /// It has no owner, and nothing holds it back.
    Assigning,
    /// Its owner must release it, because its grant was revoked.
    Revoked,
    /// Its needs have changed.
    Needs,
    /// Its move waits for the next owner to prepare.
    WarmUp,
    /// Its move waits for a standby, or its standbys keep dying.
    Standby,
    /// Its drain waits for a worker with room.
    Room,
    /// Its move waits for another member of its anti-affinity group.
    Group,
    /// Its move waits for a place in the gate.
    Gate,
    /// Failed moves have closed the gate.
    GateClosed,
    /// Its move has passed the gate.
    Handoff,
    /// Its owner could not save it.
    Unsaved,
    /// It is on its way, and neither the gate nor a policy is involved.
    Moving,
    /// Its owner is loading it.
    Loading,
    /// A failed link keeps it off a better worker.
    Link,
    /// It is pinned to its owner.
    Pin,
    /// Maintenance mode is on.
    Maintenance,
    /// The balancer is turned off.
    Disabled,
    /// Its fleet expects workers back.
    AwaitingWorkers,
    /// The better worker has just joined, or keeps restarting.
    WorkerBackoff,
    /// It was assigned or moved recently.
    Cooldown,
    /// Other moves go first.
    UnderWay,
    /// The balancer's next pass moves it.
    AboutToMove,
    /// No move would improve the balance or the traffic.
    Balanced,
    /// No other worker can take it, or none would repair its link.
    NoBetterWorker,
}

impl ReasonCause {
    /// Returns the name in JSON and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoWorker => "no_worker",
            Self::WorkersDown => "workers_down",
            Self::WorkersClosed => "workers_closed",
            Self::Labels => "labels",
            Self::Permission => "permission",
            Self::Components => "components",
            Self::Resources => "resources",
            Self::Full => "full",
            Self::Reserved => "reserved",
            Self::Apart => "apart",
            Self::Limit => "limit",
            Self::Pool => "pool",
            Self::RestartGrace => "restart_grace",
            Self::CrashLoop => "crash_loop",
            Self::MassLoss => "mass_loss",
            Self::Outage => "outage",
            Self::Failed => "failed",
            Self::Resize => "resize",
            Self::Assigning => "assigning",
            Self::Revoked => "revoked",
            Self::Needs => "needs",
            Self::WarmUp => "warm_up",
            Self::Standby => "standby",
            Self::Room => "room",
            Self::Group => "group",
            Self::Gate => "gate",
            Self::GateClosed => "gate_closed",
            Self::Handoff => "handoff",
            Self::Unsaved => "unsaved",
            Self::Moving => "moving",
            Self::Loading => "loading",
            Self::Link => "link",
            Self::Pin => "pin",
            Self::Maintenance => "maintenance",
            Self::Disabled => "disabled",
            Self::AwaitingWorkers => "awaiting_workers",
            Self::WorkerBackoff => "worker_backoff",
            Self::Cooldown => "cooldown",
            Self::UnderWay => "under_way",
            Self::AboutToMove => "about_to_move",
            Self::Balanced => "balanced",
            Self::NoBetterWorker => "no_better_worker",
        }
    }

    /// Returns the policy under which `partition holds` lists it. `None` if it is not a hold of this partition.
    pub(crate) fn policy(self) -> Option<&'static str> {
        match self {
            Self::NoWorker
            | Self::WorkersDown
            | Self::WorkersClosed
            | Self::Labels
            | Self::Permission
            | Self::Components
            | Self::Resources
            | Self::Full
            | Self::Reserved
            | Self::Apart
            | Self::Limit => Some("worker"),
            Self::GateClosed => Some("gate"),
            Self::Assigning
            | Self::Moving
            | Self::Loading
            | Self::Maintenance
            | Self::Disabled
            | Self::AwaitingWorkers
            | Self::WorkerBackoff
            | Self::Cooldown
            | Self::UnderWay
            | Self::AboutToMove
            | Self::Balanced
            | Self::NoBetterWorker => None,
            _ => Some(self.as_str()),
        }
    }
}
