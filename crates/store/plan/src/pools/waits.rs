//! Says why each request of a pool waits, and where it stands in its tenant's queue.
//!
//! It plans the pool as a new leader would, so any coordinator can answer.

use std::{cmp::Reverse, collections::BTreeMap};

use quorate_core::{AllocationId, Name, Pool, State};

use super::{
    PoolQueue, Reach,
    claims::{Claims, Unready},
    queue::{Filing, holder},
    takers::Takers,
};
use crate::allocate::{AllocationPlan, RequestId, WaitReason, WaitingRequest};

/// A waiting allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wait {
    /// Its place in its tenant's queue, from 1. 0 if it is not in the queue yet.
    pub position: u64,
    /// The kind of its reason, such as `pool_full`.
    pub reason: &'static str,
    /// Its reason, for people.
    pub message: String,
}

/// Describes the waiting allocations of a pool.
#[must_use]
pub fn describe_waits(state: &State, name: &Name, now_ms: u64) -> BTreeMap<AllocationId, Wait> {
    let mut waits = BTreeMap::new();
    let Some(pool) = state.pool(name) else { return waits };
    let queue = PoolQueue::of(state, name);
    let mut takers = Takers::new(state, now_ms);
    queue.unusable_grants(state, &mut takers);
    let candidates = queue.candidates(state, &mut takers);
    let reach = Reach { depth: usize::MAX, has_all_grants: true };
    let mut claims = queue.claims(state, (name, pool), &candidates, reach, &mut takers);
    let Ok((plan, _)) = claims.allocate(&BTreeMap::new(), now_ms) else { return waits };
    let reasons: BTreeMap<_, _> = plan.waiting.iter().map(|it| (it.request, &it.reason)).collect();
    let mut requests: Vec<_> = claims.requests().iter().collect();
    requests.sort_by_key(|it| (&it.tenant, Reverse(it.priority), it.arrival, it.id));
    for (request, position) in
        requests.chunk_by(|a, b| a.tenant == b.tenant).flat_map(|it| it.iter().zip(1..))
    {
        let (reason, message) = match reasons.get(&request.id) {
            Some(reason) => describe(pool, &claims, &plan, request, reason),
            None if state.settings().distribute_enabled == 0 => {
                ("disabled", "the setting distribute_enabled is 0".to_owned())
            }
            None => ("next", "it fits, and waits for the leader's next pass".to_owned()),
        };
        let members = claims.members(request.id.0);
        let message =
            if members.len() > 1 { format!("for its whole network: {message}") } else { message };
        waits.extend(
            members
                .iter()
                .map(|(id, _)| (id.clone(), Wait { position, reason, message: message.clone() })),
        );
    }
    for (id, unready) in &claims.unready {
        waits.insert(id.clone(), describe_unready(unready));
    }

    // What remains are the requests of sets that no pass considers.
    for (id, entry) in &queue.entries {
        let Some(partition) = holder(&entry.allocation).cloned() else { continue };
        let unready = match entry.filing {
            Filing::Queued(_) => Unready::NoWorker(partition),
            Filing::Parked => Unready::Releasing(partition),
            Filing::Listed | Filing::Summed => continue,
        };
        waits.entry(id.clone()).or_insert_with(|| describe_unready(&unready));
    }
    waits
}

fn describe_unready(unready: &Unready) -> Wait {
    let (reason, message) = match unready {
        Unready::Unowned(id) => ("unowned", format!("partition {id} has no owner")),
        Unready::Releasing(id) => {
            ("revoking", format!("the owner of partition {id} has yet to release it"))
        }
        Unready::NoWorker(id) => ("no_worker", format!("no worker can take partition {id}")),
        Unready::Unrequested(id) => {
            ("next", format!("the request of partition {id} has yet to be made"))
        }
    };
    Wait { position: 0, reason, message }
}

fn describe(
    pool: &Pool,
    claims: &Claims<'_>,
    plan: &AllocationPlan,
    request: &WaitingRequest,
    reason: &WaitReason,
) -> (&'static str, String) {
    let id = |it: &RequestId| {
        claims.members(it.0).first().map(|(id, _)| id.to_string()).unwrap_or_default()
    };
    let (tenant, asked) = (&request.tenant, |it: &Name| request.amount.get(it));
    match reason {
        WaitReason::NotInPool { resource } => {
            ("not_in_pool", format!("the pool has no {resource}"))
        }
        WaitReason::LargerThanPool { resource, capacity } => (
            "larger_than_pool",
            format!("it needs {} {resource}, and the pool has only {capacity}", asked(resource)),
        ),
        WaitReason::OverLimit { resource, limit } => {
            // The allocator's limit is lower while the tenant uses removed units.
            let declared = pool.tenants.get(tenant).and_then(|tenant| tenant.limit.get(resource));
            let limit = declared.unwrap_or(limit);
            ("over_limit", format!("tenant {tenant} is limited to {limit} {resource}"))
        }
        WaitReason::PoolFull { resource } => {
            let (free, capacity) = (plan.free.get(resource), claims.pool.capacity.get(resource));
            (
                "pool_full",
                format!(
                    "it needs {} {resource}, and {free} of {capacity} are free",
                    asked(resource)
                ),
            )
        }
        WaitReason::Reserved { resource, request } => {
            ("reserved", format!("the free {resource} is reserved for {}", id(request)))
        }
        WaitReason::BehindGuaranteed { request } | WaitReason::BehindStarving { request } => {
            ("behind", format!("{} of the same tenant goes first", id(request)))
        }
        WaitReason::AwaitsRevocation { .. } => {
            ("revoking", "other tenants' grants are being revoked for it".to_owned())
        }
    }
}
