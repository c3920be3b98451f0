//! Writes a new cluster's initial settings, from the configuration file of the member that forms
//! it.
//!
//! They are written once, with preconditions, so that a retried or delayed write overwrites
//! nothing. If the member fails before writing them, the defaults remain, and its next start logs
//! the difference.

use std::time::Duration;

use quorate_core::{Request, RestoreEpoch, internal::setting_table};
use tokio::time::{Instant, sleep};

use crate::{
    config::InitialSettings,
    outcome::Freshness,
    store::{Store, initial_settings_origin},
};
use quorate_platform::log;

/// Timeout of one attempt.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed attempt.
const BACKOFF: Duration = Duration::from_millis(100);

/// Writes the settings if the cluster is new, then logs those that differ from the cluster's
/// values.
pub(crate) async fn run(store: Store, initial: InitialSettings, new: bool) {
    // A cluster that was restored from a backup does not get the defaults of a new one.
    let is_restored = store.view().state.identity().restore_epoch != RestoreEpoch(0);
    let begins_with = if is_restored { initial.clone() } else { initial.of_new_cluster() };
    if let Some(command) = begins_with.command().filter(|_| new) {
        // A new cluster starts at the first release's feature level. A setting that was added later
        // would be rejected, with the whole transaction, until the leader has raised the level.
        if store.view().state.admits(&command).is_err() {
            log::info!(needed = %command.since(), "the initial settings wait for a feature level");
            while store.view().state.admits(&command).is_err() {
                sleep(BACKOFF).await;
            }
        }
        let request = Request { origin: initial_settings_origin(), ..Request::from(command) };
        loop {
            match store.propose(request.clone(), Instant::now() + TIMEOUT).await {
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
    for (setting, configured, in_force) in initial.differing(setting_table(&view.state)) {
        log::warn!(
            setting,
            configured,
            in_force,
            "the cluster's value differs from this file: `quorate settings set {setting} \
             {configured}` changes it"
        );
    }
}
