//! The founding plan: which data directory becomes which of the first voters.

use prost::Message as _;
use quorate_core::{ClusterId, MemberId};
use quorate_proto::v1::{self, FoundingPlan, ProbeResponse};

use crate::{bootstrap::fnv1a, config::Member};

/// Returns the plan for these seeds, independent of their order. Ids follow the order of the peer
/// addresses.
pub(super) fn of(mut seeds: Vec<&ProbeResponse>) -> FoundingPlan {
    seeds.sort_by_key(|seed| &seed.peer_address);
    let mut plan = FoundingPlan::default();
    for (id, seed) in (1..).zip(seeds) {
        let (peer_address, client_address) =
            (seed.peer_address.clone(), seed.client_address.clone());
        let founder = v1::Founder {
            token: token(seed),
            member: Some(v1::PeerMember { id, peer_address, client_address }),
        };
        plan.founders.push(founder);
    }
    plan
}

/// FNV-1a of the plan, cut to the 53 bits that JavaScript can represent. Never 0.
pub(super) fn cluster_id(plan: &FoundingPlan) -> ClusterId {
    ClusterId((fnv1a(&plan.encode_to_vec()) >> 11).max(1))
}

/// Each founder's token, id and addresses.
pub(super) fn founders(plan: &FoundingPlan) -> impl Iterator<Item = (u64, &v1::PeerMember)> {
    plan.founders.iter().filter_map(|founder| Some((founder.token, founder.member.as_ref()?)))
}

/// The member id that a plan reserves for a token.
pub(super) fn member_id(plan: &FoundingPlan, token: u64) -> Option<MemberId> {
    founders(plan).find(|(it, _)| *it == token).map(|(_, member)| MemberId(member.id))
}

pub(super) fn voters(plan: &FoundingPlan) -> Vec<Member> {
    let voter = |(_, member): (u64, &v1::PeerMember)| {
        let (peer, client) = (member.peer_address.clone(), member.client_address.clone());
        Member { id: MemberId(member.id), peer, client }
    };
    founders(plan).map(voter).collect()
}

/// A coordinator's token.
pub(super) fn token(state: &ProbeResponse) -> u64 {
    state.founding.as_ref().map_or(0, |record| record.token)
}

/// The plan that a coordinator has accepted.
pub(super) fn accepted(state: &ProbeResponse) -> Option<&FoundingPlan> {
    state.founding.as_ref()?.plan.as_ref()
}
