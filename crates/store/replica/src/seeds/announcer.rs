//! A running member probes its seeds.
//!
//! This tells wiped seeds that the cluster exists, so they join it instead of founding another. The
//! member learns which seed it is, whether it was removed, and whether a seed belongs to another cluster.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_core::{ClusterId, MemberId};

use super::{Context, separation};
use crate::{bootstrap::BootstrapError, consensus::contact::Contact};
use quorate_platform::log;

/// Probe interval of a member that is not a seed, has no leader, or is alone in spite of other seeds.
pub(super) const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(400);
/// Probe interval of a seed with a leader. The other seeds probe it anyway.
const SEED_INTERVAL: Duration = Duration::from_secs(10);

/// Probes the seeds until this member must stop: it was removed, or yields to another cluster.
pub(crate) async fn announce(context: &Context, contact: &Contact) -> BootstrapError {
    let mut reloaded = context.seeds.subscribe();
    loop {
        let seeds = context.seeds();
        // One loop for each seed, so that an unreachable one does not delay the others.
        let mut loops: FuturesUnordered<_> =
            seeds.iter().map(|seed| announce_to(seed, context, contact)).collect();
        tokio::select! {
            biased;
            Some(error) = loops.next() => return error,
            _ = reloaded.changed() => {}
        }

        let seeds = context.seeds();
        context.state.update(|state| state.seeds = seeds);
        if let Err(error) = separation::admit(context).await {
            return error;
        }
    }
}

async fn announce_to(seed: &str, context: &Context, contact: &Contact) -> BootstrapError {
    let (me, mut foreign) = (context.state.get(), None);
    loop {
        if let Ok(there) = context.client.probe(seed, &context.state.request()).await {
            if there.removed_sender {
                let message = format!("member {} reported it", there.member_id);
                return BootstrapError::Removed { me: MemberId(me.member_id), message };
            }
            if there.process == me.process && !context.is_seed() {
                context.locate(Some(seed));
            }
            if let Err(error) = separation::check(context, seed, &there) {
                return error;
            }
            context.state.note_cluster(seed, there.cluster_id, there.is_restored);

            let other = Some(there.cluster_id).filter(|id| ![0, me.cluster_id].contains(id));
            if other.is_some() && other != foreign {
                log::error!(
                    seed,
                    its_cluster = %ClusterId(there.cluster_id),
                    this_cluster = %ClusterId(me.cluster_id),
                    "a seed belongs to another cluster of the same name: stop the coordinators of \
                     the wrong one, then back up and empty their data directories"
                );
            }
            foreign = other;
        }
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;
        // A cluster of one member must soon notice that it has to yield.
        let may_yield = context.seeds().len() > 1 && context.state.report().is_alone == Some(true);
        if context.is_seed() && !may_yield {
            // Either outcome leads to the next probe.
            let _ = tokio::time::timeout(SEED_INTERVAL, contact.lost()).await;
        }
    }
}
