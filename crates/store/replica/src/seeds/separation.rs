//! Keeps copies that each founded a cluster alone from all serving, once they have the same seeds.
//!
//! Clusters never merge, so only an operator can choose whose data stays. Until then one cluster serves and raises an
//! alert. The other copies *yield*: they refuse to start, or stop, and keep their data.
//!
//! | a cluster of one member finds, at a seed | it yields |
//! | --- | --- |
//! | a cluster with other seeds: a stray | only if it is no seed itself, and has not served with seeds yet |
//! | a cluster of several members | if that has a leader, or this one has not served with seeds yet |
//! | a cluster of one member | if that began to serve with seeds before this one |
//!
//! Invariants:
//! - A cluster of several members never yields. Nor does any yield where one side was restored: see `rivals`.
//! - A member records that it serves, and then probes again. So of two that start together, one sees the other's record.
//! - A yield is durable, so that the serving cluster can restart. It ends when that seed responds from no or another
//!   cluster, or is no longer listed.

use quorate_core::ClusterId;
use quorate_platform::log;
use quorate_proto::v1::{FoundingRecord, ProbeResponse};

use super::{Context, decision::Responses};
use crate::bootstrap::BootstrapError;

/// Decides whether this member may serve with its present seeds.
pub(crate) async fn admit(context: &Context) -> Result<(), BootstrapError> {
    let has_other_seeds = context.seeds().len() > usize::from(context.is_seed());
    if !has_other_seeds {
        store(context, 0, None);
        return Ok(());
    }

    compare(context).await?;
    if serving_since_ms(&context.state.get()).is_none() {
        store(context, context.clock.unix_ms().max(1), None);
        compare(context).await?;
    }
    Ok(())
}

/// Fails if this member must yield to the coordinator that has responded at `seed`.
pub(super) fn check(
    context: &Context,
    seed: &str,
    there: &ProbeResponse,
) -> Result<(), BootstrapError> {
    let me = context.state.report();
    // Without an address of its own, it may be a seed whose name does not resolve yet.
    let is_outside =
        !context.is_seed() && !me.peer_address.is_empty() && !me.seeds.contains(&me.peer_address);
    if (Meeting { me: &me, is_outside, seed, there }).yields() {
        return Err(give_way(context, seed, there.cluster_id));
    }
    Ok(())
}

/// Probes the seeds, and fails if this member must yield to one of them.
async fn compare(context: &Context) -> Result<(), BootstrapError> {
    let me = context.state.report();
    if me.is_alone != Some(true) || me.is_restored {
        return Ok(());
    }

    let responses = context.probe_seeds().await;
    for (seed, response) in &responses {
        if let Ok(there) = response {
            check(context, seed, there)?;
        }
    }
    let record = me.founding.unwrap_or_default();
    if is_still_yielding(&record, &responses) {
        return Err(give_way(context, &record.yielded_seed, record.yielded_cluster_id));
    }
    Ok(())
}

fn is_still_yielding(record: &FoundingRecord, responses: &Responses) -> bool {
    match responses.get(&record.yielded_seed) {
        Some(Ok(there)) => there.cluster_id == record.yielded_cluster_id,
        Some(Err(_)) => true,
        None => false,
    }
}

fn give_way(context: &Context, seed: &str, other: u64) -> BootstrapError {
    store(context, 0, Some((seed, other)));
    let own = ClusterId(context.state.get().cluster_id);
    BootstrapError::Separate { own, other: ClusterId(other), seed: seed.to_owned() }
}

/// Records since when this member serves, or at which seed it has yielded to which cluster.
fn store(context: &Context, serving_since_ms: u64, yielded: Option<(&str, u64)>) {
    let (seed, cluster_id) = yielded.unwrap_or_default();
    let before = context.state.get().founding.unwrap_or_default();
    let mut record = before.clone();
    record.serving_since_ms = serving_since_ms;
    record.yielded_cluster_id = cluster_id;
    record.yielded_seed = seed.to_owned();
    if record == before {
        return;
    }

    // A full disk must not stop a healthy member. The record then holds until this process ends.
    if let Err(error) = context.update_record(|stored| stored.clone_from(&record)) {
        log::warn!(%error, "cannot record whether this member serves with its seeds");
        context.state.update(|state| state.founding = Some(record));
    }
}

fn serving_since_ms(state: &ProbeResponse) -> Option<u64> {
    Some(state.founding.as_ref()?.serving_since_ms).filter(|ms| *ms > 0)
}

/// A member, and the response from one of its seeds.
struct Meeting<'a> {
    me: &'a ProbeResponse,
    /// Whether `me` is not among its own seeds, so that they never probe it.
    is_outside: bool,
    seed: &'a str,
    there: &'a ProbeResponse,
}

impl Meeting<'_> {
    /// The table in the module's header.
    fn yields(&self) -> bool {
        let Self { me, there, .. } = self;
        let is_other = there.cluster_id != 0 && there.cluster_id != me.cluster_id;
        if !is_other || me.is_alone != Some(true) || me.is_restored || there.is_restored {
            return false;
        }

        let own_since = serving_since_ms(me);
        if self.is_outside {
            return own_since.is_none() || self.has_same_seeds();
        }
        if !self.has_same_seeds() {
            return false;
        }
        match (there.is_alone, serving_since_ms(there)) {
            (Some(false), _) => own_since.is_none() || !there.leader_address.is_empty(),
            (_, Some(since)) => {
                own_since.is_none_or(|own| (since, there.cluster_id) < (own, me.cluster_id))
            }
            (_, None) => false,
        }
    }

    /// Whether both are configured for one cluster. A stray may list its own address too, so that proves nothing.
    fn has_same_seeds(&self) -> bool {
        let is_shared = |seed: &String| seed != self.seed && self.me.seeds.contains(seed);
        self.there.seeds == self.me.seeds || self.there.seeds.iter().any(is_shared)
    }
}
