//! A running member probes its seeds.
//!
//! This tells wiped seeds that the cluster exists, so they join it instead of founding another. The
//! member learns which seed it is, and whether it was removed.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_core::ClusterId;

use super::Context;
use crate::consensus::contact::Contact;
use quorate_platform::log;

/// Probe interval of a member that is not a seed, or has no leader.
pub(super) const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(400);
/// Probe interval of a seed with a leader. The other seeds probe it anyway.
const SEED_INTERVAL: Duration = Duration::from_secs(10);

/// Probes the seeds until one reports that this member was removed, and returns that evidence as
/// text.
pub(crate) async fn announce(context: &Context, contact: &Contact) -> String {
    let mut reloaded = context.seeds.subscribe();
    loop {
        let seeds = context.seeds();
        // One loop for each seed, so that an unreachable one does not delay the others.
        let mut loops: FuturesUnordered<_> =
            seeds.iter().map(|seed| announce_to(seed, context, contact)).collect();
        tokio::select! {
            biased;
            Some(evidence) = loops.next() => return evidence,
            _ = reloaded.changed() => {}
        }
    }
}

async fn announce_to(seed: &str, context: &Context, contact: &Contact) -> String {
    let (me, mut foreign) = (context.state.get(), 0);
    loop {
        if let Ok(there) = context.client.probe(seed, &context.state.request()).await {
            if there.removed_sender {
                return format!("member {} reported it", there.member_id);
            }
            if there.process == me.process && !context.is_seed() {
                context.locate(Some(seed));
            }
            if ![0, me.cluster_id, foreign].contains(&there.cluster_id) {
                foreign = there.cluster_id;
                log::error!(
                    seed,
                    its_cluster = %ClusterId(foreign),
                    this_cluster = %ClusterId(me.cluster_id),
                    "a seed belongs to another cluster of the same name: stop the coordinators of \
                     the wrong one and empty their data directories"
                );
            }
        }
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;
        if context.is_seed() {
            // Either outcome leads to the next probe.
            let _ = tokio::time::timeout(SEED_INTERVAL, contact.lost()).await;
        }
    }
}
