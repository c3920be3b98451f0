//! Adapters for released APIs, and deprecated names. The modules that had these items re-export them.

use std::collections::BTreeMap;

use quorate_core::ConnectionState;

use crate::{
    activity::{
        Activity, CheckCounts, ControllerCounts, ControllerName, HealthActivity, HealthCounts,
        HoldReason, MoveCause, WebhookCounts,
    },
    coordinator::Coordinator,
};

/// See [`ControllerName`].
#[deprecated(note = "use `ControllerName`")]
pub type Controller = ControllerName;

/// See [`ControllerCounts`].
#[deprecated(note = "use `ControllerCounts`")]
pub type Acts = ControllerCounts;

/// See [`HoldReason`].
#[deprecated(note = "use `HoldReason`")]
pub type Held = HoldReason;

/// See [`HoldReason`].
#[deprecated(note = "use `HoldReason`")]
pub type Idle = HoldReason;

/// See [`HoldReason`].
#[deprecated(note = "use `HoldReason`")]
pub type ConnectionsHeld = HoldReason;

/// See [`MoveCause`].
#[deprecated(note = "use `MoveCause`")]
pub type Why = MoveCause;

/// See [`HealthActivity`].
#[deprecated(note = "use `HealthActivity`")]
pub type HealthSeen = HealthActivity;

/// See [`HealthCounts`].
#[deprecated(note = "use `HealthCounts`")]
pub type Told = HealthCounts;

/// See [`CheckCounts`].
#[deprecated(note = "use `CheckCounts`")]
pub type CheckSeen = CheckCounts;

/// See [`WebhookCounts`].
#[deprecated(note = "use `WebhookCounts`")]
pub type WebhookSeen = WebhookCounts;

/// The balancer's counters since this coordinator started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Balancer {
    /// Number of reconcile passes.
    pub looks: u64,
    /// Partitions that it moved, by cause.
    pub moves: BTreeMap<MoveCause, u64>,
    /// Commands that were rejected because the state had changed or a limit was reached.
    pub refused: u64,
    /// Why its last pass was held back. `None`: it was not.
    pub held: Option<HoldReason>,
}

/// The connection manager's counters since this coordinator started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Connections {
    /// Number of reconcile passes.
    pub looks: u64,
    /// Connections that it changed, by their new state.
    pub changes: BTreeMap<ConnectionState, u64>,
    /// Commands that were rejected because a limit was reached.
    pub refused: u64,
    /// How many connections it waits for.
    pub waiting: usize,
    /// Why its last pass was held back. `None`: it was not.
    pub held: Option<HoldReason>,
}

/// The distributor's counters since this coordinator started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Distribution {
    /// Number of reconcile passes while this coordinator led.
    pub looks: u64,
    /// Allocations that it granted.
    pub granted: u64,
    /// Grants that it revoked.
    pub revoked: u64,
    /// Grants that it ended, because their grace period was over or they were unused.
    pub ended: u64,
    /// Commands that were rejected because a limit was reached.
    pub refused: u64,
    /// Whether this coordinator led during the last pass.
    pub leads: bool,
    /// Whether the setting `distribute_enabled` suppressed the last pass.
    pub disabled: bool,
    /// Partitions whose required allocation it changed.
    pub required: u64,
}

impl Activity {
    /// Returns a controller's counters.
    #[deprecated(note = "use `counts`")]
    #[must_use]
    pub fn acts(&self, controller: ControllerName) -> ControllerCounts {
        self.counts(controller)
    }

    /// Returns the balancer's counters.
    #[deprecated(note = "use `counts`")]
    #[must_use]
    pub fn balancer(&self) -> Balancer {
        let ControllerCounts { looks, done, refused, held, .. } =
            self.counts(ControllerName::Balancer);
        let moves = MoveCause::ALL.into_iter();
        let moves = moves.filter_map(|cause| Some((cause, *done.get(cause.as_str())?))).collect();
        Balancer { looks, moves, refused, held }
    }

    /// Returns the connection manager's counters.
    #[deprecated(note = "use `counts`")]
    #[must_use]
    pub fn connections(&self) -> Connections {
        let ControllerCounts { looks, done, refused, held, waiting, .. } =
            self.counts(ControllerName::ConnectionManager);
        let states =
            [ConnectionState::Connecting, ConnectionState::Broken, ConnectionState::Failed];
        let changes = states.into_iter();
        let changes =
            changes.filter_map(|state| Some((state, *done.get(state.as_str())?))).collect();
        Connections { looks, changes, refused, waiting, held }
    }

    /// Returns the distributor's counters.
    #[deprecated(note = "use `counts`")]
    #[must_use]
    pub fn distribution(&self) -> Distribution {
        let counts = self.counts(ControllerName::Distributor);
        let done = |action| counts.done.get(action).copied().unwrap_or(0);
        Distribution {
            looks: counts.looks,
            granted: done("granted"),
            revoked: done("revoked"),
            ended: done("ended"),
            refused: counts.refused,
            leads: counts.looks > 0 && counts.held != Some(HoldReason::NotLeading),
            disabled: counts.held == Some(HoldReason::Disabled),
            required: done("required"),
        }
    }
}

impl HealthActivity {
    /// The same as [`Self::counts`].
    #[deprecated(note = "use `counts`")]
    #[must_use]
    pub fn told(&self) -> HealthCounts {
        self.counts()
    }
}

impl Coordinator {
    /// The same as [`Self::health_activity`].
    #[deprecated(note = "use `health_activity`")]
    #[must_use]
    pub fn health_seen(&self) -> &HealthActivity {
        self.health_activity()
    }
}
