//! Ends the sessions of the holders that die on this machine, if they run as the same user (guarantee 38).

use std::time::Duration;

use anyhow::{Result, bail};
use quorate_client::internal::witness;
use quorate_control::coordinator::Coordinator;
use quorate_core::{Command, Origin, Reason, Request, SessionId, internal::policy::PolicyCommand};
use quorate_platform::{log, private};
use tokio::time::Instant;

/// After about this long, a session with the default TTL has expired anyway.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub(super) async fn end_sessions(coordinator: Coordinator) {
    match private::run_dir() {
        Ok(Some(dir)) => {
            let end = |session, lock| end(&coordinator, session, lock);
            match witness(&dir, coordinator.cluster_id(), end).await {}
        }
        Ok(None) => {}
        Err(error) => {
            log::info!(%error, "cannot see the holders on this machine; their sessions expire if they die")
        }
    }
}

/// A coordinator may end any session, and any holder can write the file. So apply checks that the lock is this session's.
async fn end(coordinator: &Coordinator, session: SessionId, lock: String) -> Result<()> {
    let origin = Origin::new("coordinator", "the holder's file lock proves that it is dead");
    let request = Request { origin, ..Command::Policy(PolicyCommand::Died(session, lock)).into() };
    match coordinator.propose(request, Instant::now() + TIMEOUT).await?.outcome.result {
        Err(rejection) if rejection.reason != Reason::SessionExpired => {
            bail!("{}", rejection.message)
        }
        _ => Ok(()),
    }
}
