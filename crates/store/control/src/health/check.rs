//! The `HealthCheck` trait and its schedule, context and findings.

use std::{collections::BTreeMap, fmt, path::Path, sync::Arc, time::Duration};

use async_trait::async_trait;
use quorate_core::{LogIndex, MemberId, Name, Settings, Severity, State};
use quorate_replica::{members::MemberInfo, security::Security};
use quorate_storage::{Mark, internal::ReadError};

use super::{builtin, member_marks::MemberMarks};

/// Maximum time to wait for a member's state marks.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A periodic check whose findings raise alerts.
///
/// The module `quorate_node::health` has an example.
#[async_trait]
pub trait HealthCheck: Send + Sync {
    /// Returns the check's unique name, which is part of its alert ids.
    fn name(&self) -> Name;

    /// Returns which coordinators run the check. Default: the leader.
    fn scope(&self) -> Scope {
        Scope::Cluster
    }

    /// Returns the check's interval, timeout and thresholds. Default: the cluster settings.
    fn pace(&self, settings: &Settings) -> Pace {
        Pace::of(settings)
    }

    /// Runs the check. A subject without a finding counts as healthy.
    ///
    /// # Errors
    /// Fails if the result cannot be determined. No alert is raised or cleared then.
    async fn check(&self, context: &HealthContext) -> Result<Findings, String>;

    /// Runs the [`Recovery::Custom`] action for `subject`, before its alert is raised.
    ///
    /// # Errors
    /// An error is logged. The action is not retried for the same alert.
    async fn recover(&self, _context: &HealthContext, _subject: &str) -> Result<(), String> {
        Ok(())
    }
}

/// Which coordinators run a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The leader, for the whole cluster.
    Cluster,
    /// Every coordinator, for itself. The only subject is its member id.
    Member,
}

/// A check's schedule, and its thresholds for raising and clearing alerts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// The time from one run to the next.
    pub interval: Duration,
    /// Timeout of one run.
    pub timeout: Duration,
    /// Number of consecutive runs with a finding that raise its alert; at least 1.
    pub failures: u64,
    /// Number of consecutive runs without the finding that clear its alert; at least 1.
    pub successes: u64,
}

impl Pace {
    /// Returns the pace defined by the cluster settings.
    #[must_use]
    pub fn of(settings: &Settings) -> Self {
        Self {
            interval: Duration::from_millis(settings.health_interval_ms),
            timeout: Duration::from_millis(settings.health_check_ms_max),
            failures: settings.health_failures_min,
            successes: settings.health_successes_min,
        }
    }
}

/// A check's findings by subject, such as a worker name or a partition id.
pub type Findings = BTreeMap<String, Finding>;

/// A problem found by a health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The severity of the resulting alert.
    pub severity: Severity,
    /// Human-readable description, truncated to 512 bytes.
    pub message: String,
    /// The measured value in the check's unit, or 0 if there is none.
    pub value: u64,
    /// The action to take before the alert is raised.
    pub recovery: Recovery,
}

impl Finding {
    /// Creates a finding without a measured value or recovery action.
    #[must_use]
    pub fn new(severity: Severity, message: impl Into<String>) -> Self {
        Self { severity, message: message.into(), value: 0, recovery: Recovery::None }
    }
}

/// The recovery action for a finding. At most one action runs per `health_recovery_interval_ms`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Recovery {
    /// No action.
    None,
    /// Drain this worker. It keeps each partition until another worker has room for it.
    DrainWorker(Name),
    /// Call [`HealthCheck::recover`].
    Custom,
}

/// The input of a health check.
#[derive(Debug, Clone)]
pub struct HealthContext {
    pub(super) state: State,
    pub(super) now_ms: u64,
    pub(super) member: MemberId,
    pub(super) members: Vec<MemberInfo>,
    pub(super) unheard: Vec<MemberId>,
    pub(super) progress: Option<(LogIndex, BTreeMap<MemberId, LogIndex>)>,
    pub(super) marks: MemberMarks,
    pub(super) read_error: Option<ReadError>,
    /// The clusters that were seen in this one's place, each with a peer address.
    pub(super) rivals: Vec<quorate_replica::store::Sighting>,
    /// The unrelated clusters of the same name that were met through seeds, each with a peer address.
    pub(super) separate: BTreeMap<quorate_core::ClusterId, String>,
}

impl HealthContext {
    /// Returns the latest state that this coordinator has applied.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns this coordinator's clock, in Unix milliseconds.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns this coordinator's member id.
    #[must_use]
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// Returns the members of the cluster.
    #[must_use]
    pub fn members(&self) -> &[MemberInfo] {
        &self.members
    }

    /// Returns the members that this leader has not heard from within the longest election timeout.
    #[must_use]
    pub fn unheard(&self) -> &[MemberId] {
        &self.unheard
    }

    /// Fetches each member's state hashes, at selected log indexes and now. Omits members that do
    /// not respond within a second, or half the check timeout if that is shorter.
    pub async fn marks(&self) -> BTreeMap<MemberId, Vec<Mark>> {
        let half = Duration::from_millis(self.state.settings().health_check_ms_max / 2);
        self.marks.of(&self.members, half.min(TIMEOUT)).await
    }
}

/// A coordinator's set of health checks. Should be the same on every member, since any of them may
/// become the leader that runs them.
#[derive(Clone, Default)]
pub struct Checks(Vec<Arc<dyn HealthCheck>>);

impl Checks {
    /// Returns an empty set.
    #[must_use]
    pub fn none() -> Self {
        Self::default()
    }

    /// Returns the built-in checks for a coordinator with this data directory.
    #[must_use]
    pub fn builtin(data_dir: &Path) -> Self {
        Self(builtin::all(data_dir))
    }

    /// Adds a check, replacing any with the same name.
    #[must_use]
    pub fn with(mut self, check: impl HealthCheck + 'static) -> Self {
        self.0.retain(|known| known.name() != check.name());
        self.0.push(Arc::new(check));
        self
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<dyn HealthCheck>> {
        self.0.iter()
    }

    /// Adds the checks of a coordinator that serves on sockets: TLS, denied calls, and the history length that
    /// etcd's clients need.
    #[must_use]
    #[doc(hidden)]
    pub fn with_server(self, security: &Security, serves_etcd: bool) -> Self {
        let checks = self.with(builtin::ConnectionSecurity(security.clone()));
        let checks = checks.with(builtin::CertificateExpiring(security.client_certificates()));
        let checks = checks.with(builtin::AccessDenied(security.denials()));
        if serves_etcd { checks.with(builtin::HistoryShort::default()) } else { checks }
    }
}

impl fmt::Debug for Checks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|check| check.name())).finish()
    }
}
