//! What a holder does after an error: it retries, registers with a restored cluster, or gives up.
//!
//! Invariant: a holder changes its cluster only while it has no session, and its host then discards all state that it has kept.

use std::time::Duration;

use quorate_platform::log;
use quorate_proto::Reason;
use tokio::time::Instant;

use super::{Holder, denials::Denials};
use crate::{
    call::log_limit::LogLimit,
    error::{Error, is_denial},
    internal::Successor,
    registry::ownership::{is_in_doubt, lifecycle::Directive},
};

/// How many TTLs a previous run's session may hold the name. A new leader restarts its TTL.
const PREVIOUS_RUN_TTLS: u32 = 3;
/// How long the cluster may deny a registered worker before it gives up. A rotated token file is read within 5 s.
const DENIED_MAX: Duration = Duration::from_secs(10);

/// What a holder does when the cluster rejects it. It always retries after an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnRejection {
    /// It fails immediately, also after a restore. For a host whose service manager restarts it.
    Fail,
    /// It follows a restore. It fails if it cannot register, or if its access stays revoked for 10 s.
    FailIfLasting,
    /// It follows a restore, and never fails. For a host that is part of a larger program. See [`Holder::take_denial`].
    Retry,
}

/// What a holder remembers of its errors.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    name_taken_since: Option<Instant>,
    denials: Denials,
    /// The latest error that said that the worker is denied, or that another cluster responds.
    denial: Option<Error>,
    log: LogLimit,
}

impl Holder {
    /// Returns the error, if the last [`Holder::advance`] was denied or reached another cluster. The host cannot serve then.
    pub fn take_denial(&mut self) -> Option<Error> {
        self.recovery.denial.take()
    }

    /// Passes on an error, unless it is part of waiting for the worker's name.
    pub(super) fn excuse(&mut self, error: Error) -> Result<(), Error> {
        let worker = &self.ownership.registration.worker;
        if error.reason() == Some(Reason::AlreadyExists) {
            let limit = self.ownership.registration.options.ttl * PREVIOUS_RUN_TTLS;
            let waited = self.recovery.name_taken_since.get_or_insert_with(Instant::now).elapsed();
            // A stop does not outwait its own successor.
            if waited >= limit || self.lifecycle.is_stopping() {
                return Err(error);
            } else if self.log.is_due() {
                log::warn!(%worker, %error, gives_up_in = ?limit - waited, "the name or a unit is taken, by a crashed run or by another process; waiting for its session to expire");
            }
            return Ok(());
        }
        // An outage has also extended the previous run's session.
        self.recovery.name_taken_since = None;
        if error.reason() != Some(Reason::SessionExpired) {
            return Err(error);
        }
        log::warn!(%worker, %error, "the session ended before it was registered; opening another");
        Ok(())
    }

    /// Passes on an error only if it is final.
    pub(super) fn recover(&mut self, error: Error) -> Result<(), Error> {
        let policy = self.options.on_rejection;
        let is_registered = self.registered.is_some();
        let is_denied = is_denial(&error) || error.reason() == Some(Reason::WrongCluster);
        if is_denied {
            self.recovery.denial = Some(error.clone());
        }

        // A registered worker gets here too, once the keep-alives have ended its session.
        if policy != OnRejection::Fail
            && !is_registered
            && let Some(successor) = Successor::seen_by(self.client())
        {
            log::warn!(worker = %self.worker(), "the cluster was restored; registering again");
            self.ownership.start_over(successor.client(self.client()));
            self.lifecycle.restored(Instant::now());
            self.lifecycle.directives.push_back(Directive::Restored(successor));
            self.recovery.name_taken_since = None;
            return Ok(());
        }

        let is_final = match policy {
            OnRejection::FailIfLasting if is_registered => self.is_denied_for_good(&error),
            OnRejection::Fail | OnRejection::FailIfLasting => !is_transient(&error),
            OnRejection::Retry => false,
        };
        if is_final {
            return Err(error);
        }

        // A stop would wait in vain for a session under which to save.
        let is_shut_out = is_denied || error.reason() == Some(Reason::AlreadyExists);
        if policy == OnRejection::Retry && is_shut_out && self.lifecycle.is_exiting() {
            self.insist();
        }
        if self.recovery.log.is_due() {
            log::warn!(worker = %self.worker(), %error, "cannot take partitions; retrying");
        }
        Ok(())
    }

    /// Records the error if it is a denial, and returns whether those have lasted for too long.
    fn is_denied_for_good(&mut self, error: &Error) -> bool {
        if !is_denial(error) {
            return false;
        }
        if self.recovery.denials.record() {
            log::warn!(%error, "access is denied: the worker stops unless it is restored");
        }
        self.recovery.denials.have_lasted(DENIED_MAX)
    }
}

/// Returns whether an idempotent step may succeed later, possibly with a new session.
#[must_use]
pub fn is_transient(error: &Error) -> bool {
    is_in_doubt(error) || error.reason() == Some(Reason::SessionExpired)
}
