//! Leaves an event for each failover of the leader, so that the history shows it beside its consequences.
//!
//! A leader leaves none if it is the first that its process has known, or if it took over by a transfer: nothing has failed then.

use std::time::Duration;

use quorate_core::{Command, MemberId, Origin, Request, internal::MemberAction};
use quorate_platform::log;
use quorate_replica::store::Store;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until `stop`.
pub(super) async fn run(store: Store, stop: CancellationToken) {
    let following = async {
        // Until then, the known leader is only the stored vote, from before a restart or a restore.
        if store.in_contact().wait_for(|is_in_contact| *is_in_contact).await.is_err() {
            return;
        }

        let mut known = None;
        let mut last = None;
        while let Some(leader) = store.next_leader(known).await {
            known = leader;
            let Some(leader) = leader else { continue };
            let former = last.replace(leader).filter(|former| *former != leader);
            if let Some(former) = former
                && leader == store.member_id()
            {
                record(&store, former).await;
            }
        }
    };
    stop.run_until_cancelled(following).await;
}

async fn record(store: &Store, former: MemberId) {
    let term = store.status().term;
    let action = MemberAction::Elected { member: store.member_id(), term, former };
    let command = Command::RecordAction(action);
    if store.began_with_transfer(term) {
        return;
    }

    let request = Request { origin: Origin::new("leader", ""), ..command.into() };
    if let Err(error) = store.propose(request, Instant::now() + TIMEOUT).await {
        log::info!(%term, %error, "this election may have left no event");
    }
}
