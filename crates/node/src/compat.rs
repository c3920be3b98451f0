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

/// What the balancer did since this coordinator started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Balancer {
    /// How often it looked.
    pub looks: u64,
    /// Partitions that it moved, by cause.
    pub moves: BTreeMap<MoveCause, u64>,
    /// Its commands that were refused, because the state had changed or by a limit.
    pub refused: u64,
    /// What held it back at its last look. None: nothing.
    pub held: Option<HoldReason>,
}

/// What the connection manager did since this coordinator started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Connections {
    /// How often it looked.
    pub looks: u64,
    /// Connections that it changed, by their new state.
    pub changes: BTreeMap<ConnectionState, u64>,
    /// Its commands that were refused by a limit.
    pub refused: u64,
    /// How many connections it waits for.
    pub waiting: usize,
    /// What held it back at its last look. None: nothing.
    pub held: Option<HoldReason>,
}

/// What the distributor did since this coordinator started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Distribution {
    /// How often it looked while this coordinator led.
    pub looks: u64,
    /// Allocations that it granted.
    pub granted: u64,
    /// Grants that it revoked.
    pub revoked: u64,
    /// Grants that it ended, because their grace was over or nobody used them.
    pub ended: u64,
    /// Its commands that were refused by a limit.
    pub refused: u64,
    /// Whether this coordinator led at its last look.
    pub leads: bool,
    /// Whether the setting `distribute_enabled` held it back then.
    pub disabled: bool,
    /// Partitions whose required allocation it changed.
    pub required: u64,
}

impl Activity {
    /// What a controller did.
    #[deprecated(note = "use `counts`")]
    #[must_use]
    pub fn acts(&self, controller: ControllerName) -> ControllerCounts {
        self.counts(controller)
    }

    /// What the balancer did.
    #[deprecated(note = "use `counts`")]
    #[must_use]
    pub fn balancer(&self) -> Balancer {
        let ControllerCounts { looks, done, refused, held, .. } =
            self.counts(ControllerName::Balancer);
        let moves = MoveCause::ALL.into_iter();
        let moves = moves.filter_map(|cause| Some((cause, *done.get(cause.as_str())?))).collect();
        Balancer { looks, moves, refused, held }
    }

    /// What the connection manager did.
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

    /// What the distributor did.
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
