//! The settings that a new cluster begins with: what the file of the member says that forms it.
//!
//! Written once, with preconditions, so that a write that is repeated or comes late changes nothing
//! that is there. A member that fails before it has written them leaves the defaults, and its next
//! start says so.

use std::time::Duration;

use quorate_core::{Origin, Request, RestoreEpoch};
use tokio::time::{Instant, sleep};

use crate::{
    config::InitialSettings,
    coordinator::{Coordinator, Freshness},
};

/// How long one attempt may take.
const PATIENCE: Duration = Duration::from_secs(10);
/// The rest after an attempt that failed.
const BACKOFF: Duration = Duration::from_millis(100);

/// Writes them when the cluster is new, then says which are not in force.
pub(crate) async fn run(coordinator: Coordinator, initial: InitialSettings, new: bool) {
    // What was restored from a backup is not new.
    let is_restored = coordinator.view().state.identity().restore_epoch != RestoreEpoch(0);
    let begins_with = if is_restored { initial.clone() } else { initial.of_new_cluster() };
    if let Some(command) = begins_with.command().filter(|_| new) {
        let origin = Origin::new("configuration", "initial settings of the cluster");
        let request = Request { origin, ..Request::from(command) };
        loop {
            match coordinator.propose(request.clone(), Instant::now() + PATIENCE).await {
                Ok(committed) => {
                    if let Err(rejection) = committed.outcome.result {
                        tracing::error!(%rejection, "the initial settings were refused");
                    }
                    break;
                }
                Err(unanswered) => {
                    tracing::debug!(%unanswered, "cannot write the initial settings")
                }
            }
            sleep(BACKOFF).await;
        }
    }
    if initial == InitialSettings::default() {
        return;
    }
    let view = loop {
        match coordinator.read(Freshness::Linearizable, Instant::now() + PATIENCE).await {
            Ok(view) => break view,
            Err(_) => sleep(BACKOFF).await,
        }
    };
    for (setting, configured, in_force) in initial.differing(view.state.settings()) {
        tracing::warn!(
            setting,
            configured,
            in_force,
            "the cluster's value differs from this file: `quorate settings set {setting} \
             {configured}` changes it"
        );
    }
}
