//! Writes a new cluster's initial settings, from the configuration file of the member that forms
//! it.
//!
//! They are written once, with preconditions, so that a retried or delayed write overwrites
//! nothing. If the member fails before writing them, the defaults remain, and its next start logs
//! the difference.

use std::time::Duration;

use quorate_core::{Command, KeyRange, Kind, Origin, Precondition, Request, RestoreEpoch, Test};
use tokio::time::{Instant, sleep};

use crate::{config::InitialSettings, outcome::Freshness, store::Store};
use quorate_platform::log;

/// Timeout of one attempt.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed attempt.
const BACKOFF: Duration = Duration::from_millis(100);

/// Writes the settings if the cluster is new, then logs those that differ from the cluster's
/// values.
pub(crate) async fn run(store: Store, initial: InitialSettings, new: bool) {
    // A restored cluster has the settings of its backup.
    let is_restored = store.view().state.identity().restore_epoch != RestoreEpoch(0);
    let begins_with = if is_restored { initial.clone() } else { initial.of_new_cluster() };
    if let Some(mut command) = begins_with.command().filter(|_| new) {
        // Every founder sends its settings without reading first, and only the first may take effect.
        if !is_restored && let Command::Transaction(transaction) = &mut command {
            let target = KeyRange::all(Kind::Setting);
            transaction.preconditions = vec![Precondition { target, test: Test::Absent }];
        }
        let origin = Origin::new("configuration", "initial settings of the cluster");
        let request = Request { origin, ..Request::from(command) };
        loop {
            match store.propose_early(request.clone(), Instant::now() + TIMEOUT).await {
                Ok(committed) => {
                    if let Err(rejection) = committed.outcome.result {
                        log::error!(%rejection, "the initial settings were refused");
                    }
                    break;
                }
                Err(unanswered) => {
                    log::debug!(%unanswered, "cannot write the initial settings")
                }
            }
            sleep(BACKOFF).await;
        }
    }
    if initial == InitialSettings::default() {
        return;
    }
    let view = loop {
        match store.read(Freshness::Linearizable, Instant::now() + TIMEOUT).await {
            Ok(view) => break view,
            Err(_) => sleep(BACKOFF).await,
        }
    };
    for (setting, configured, in_force) in initial.differing(view.state.settings()) {
        log::warn!(
            setting,
            configured,
            in_force,
            "the cluster's value differs from this file: `quorate settings set {setting} \
             {configured}` changes it"
        );
    }
}
