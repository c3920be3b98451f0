//! Decides what a coordinator without Raft data does after a round of probes. No IO.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ClusterId;
use quorate_proto::v1::{FoundingPlan, ProbeResponse};

use super::plan;

/// Responses or errors, by address.
pub(super) type Responses = BTreeMap<String, Result<ProbeResponse, String>>;

const RECOVERY: &str = "If a majority of its voters has lost its data, stop a surviving member and run \
                        `quorate recover --data-dir DIR` on it, or stop all coordinators and empty \
                        their data directories to bootstrap an empty cluster";

/// What to do next.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Step {
    /// Wait for the given reason, a text that completes "waiting for".
    Wait(String),
    /// All seeds are empty: accept this plan if a later round proposes it again.
    Propose(FoundingPlan),
    /// Accept a plan that another seed has accepted.
    Accept(FoundingPlan),
    /// Give up the accepted plan.
    CancelGuard,
    /// Start consensus as a founder.
    Found(FoundingPlan),
    /// Ask this leader for an id.
    Enroll { cluster: ClusterId, leader: String },
}

/// One round of probes, all sent after `me` last changed its founding record.
pub(super) struct Round<'a> {
    pub(super) me: &'a ProbeResponse,
    pub(super) seeds: &'a [String],
    /// Members that contacted this coordinator and are not known to have lost their data.
    pub(super) known_members: &'a [String],
    /// From the seeds, the known members, and the addresses that seeds and plans name.
    pub(super) responses: &'a Responses,
}

impl Round<'_> {
    pub(super) fn decide(&self) -> Step {
        let clusters = self.clusters();
        if clusters.len() > 1 {
            let named = clusters.iter().map(|(id, address)| format!("{id} at {address}"));
            return Step::Wait(format!(
                "the seeds to belong to one cluster, but there are several: {}. Stop the \
                 coordinators of the wrong one and empty their data directories",
                join(named)
            ));
        }
        let cluster = clusters.into_keys().next();
        if let Some(plan) = plan::accepted(self.me) {
            return self.follow(plan, cluster);
        }
        let mut plans = self.reached().filter_map(|(_, state)| plan::accepted(state));
        let offered = plans.find(|plan| {
            plan::member_id(plan, plan::token(self.me)).is_some()
                && cluster.is_none_or(|cluster| cluster == plan::cluster_id(plan))
        });
        match (offered, cluster) {
            (Some(plan), _) => Step::Accept(plan.clone()),
            (None, Some(cluster)) => self.join(cluster),
            (None, None) => self.propose().map_or_else(Step::Wait, Step::Propose),
        }
    }

    /// Returns the seeds' responses, if each is a distinct coordinator and responds at its
    /// advertised address. Otherwise returns the reason to wait.
    pub(super) fn verified_seeds(&self) -> Result<Vec<&ProbeResponse>, String> {
        let missing = self.unreachable(self.seeds.iter());
        if !missing.is_empty() {
            return Err(format!("a cluster to join, or all seeds to found one: {missing}"));
        }
        let seeds: Vec<_> = self.seeds.iter().filter_map(|at| Some((at, self.at(at)?))).collect();
        for (index, (address, seed)) in seeds.iter().enumerate() {
            let mut earlier = seeds[..index].iter();
            match earlier.find(|(_, other)| plan::token(other) == plan::token(seed)) {
                Some((alias, other)) if other.process == seed.process => {
                    return Err(format!(
                        "distinct seeds: {alias} and {address} are the same coordinator"
                    ));
                }
                Some((clone, _)) => {
                    return Err(format!(
                        "distinct seeds: {clone} and {address} have copies of one data directory. \
                         Empty one of them"
                    ));
                }
                None => {}
            }
            let stated = &seed.peer_address;
            if self.at(stated).is_none_or(|there| there.process != seed.process) {
                return Err(format!(
                    "seed {address} to respond at its advertised address {stated:?}"
                ));
            }
        }
        Ok(seeds.into_iter().map(|(_, seed)| seed).collect())
    }

    /// Running clusters, each with the address of a member. Those of the seeds take precedence, and
    /// suspended members count only if there are no others.
    fn clusters(&self) -> BTreeMap<ClusterId, &String> {
        let all = || self.reached().filter(|(_, state)| state.cluster_id != 0);
        let are_suspended = all().all(|(_, state)| state.is_suspended);
        let members = || all().filter(|(_, state)| are_suspended || !state.is_suspended);
        let has_seed = members().any(|(address, _)| self.seeds.contains(address));
        let counted = members().filter(|(address, _)| !has_seed || self.seeds.contains(address));
        counted.map(|(address, state)| (ClusterId(state.cluster_id), address)).collect()
    }

    fn follow(&self, plan: &FoundingPlan, cluster: Option<ClusterId>) -> Step {
        if cluster == Some(plan::cluster_id(plan)) {
            return Step::Found(plan.clone());
        }
        let states = self.reached().map(|(_, state)| state).chain([self.me]);
        let choices: BTreeMap<_, _> =
            states.map(|state| (plan::token(state), plan::accepted(state))).collect();
        let (mut accepted, mut lost, mut pending) = (0, 0, Vec::new());
        for (token, member) in plan::founders(plan) {
            match choices.get(&token) {
                Some(Some(choice)) if *choice == plan => accepted += 1,
                Some(Some(_)) => lost += 1,
                None if self.at(&member.peer_address).is_some() => lost += 1,
                _ => pending.push(&member.peer_address),
            }
        }
        let majority = plan.founders.len() / 2 + 1;
        let joining = cluster.map(|cluster| self.join(cluster));
        if plan.founders.len() - lost < majority || matches!(joining, Some(Step::Enroll { .. })) {
            Step::CancelGuard
        } else if let Some(waiting) = joining {
            waiting
        } else if accepted >= majority {
            Step::Found(plan.clone())
        } else {
            Step::Wait(format!("seeds to finish founding the cluster: {}", join(pending.iter())))
        }
    }

    fn join(&self, cluster: ClusterId) -> Step {
        let members = || self.reached().filter(|(_, state)| state.cluster_id == cluster.get());
        // A leader that has lost its quorum still sends heartbeats, so trust its own report over
        // those of its followers.
        let leads = |at: &str| self.at(at).is_none_or(|leader| !leader.leader_address.is_empty());
        let mut leaders = members().map(|(_, state)| &state.leader_address);
        match leaders.find(|leader| !leader.is_empty() && leads(leader)) {
            Some(_) if self.me.peer_address.is_empty() => Step::Wait(
                "its own address: it listens on all interfaces and is not among the reachable \
                 seeds. Set the advertised peer address (advertise.peer)"
                    .to_owned(),
            ),
            Some(leader) => Step::Enroll { cluster, leader: leader.clone() },
            None => {
                let named = members().map(|(at, it)| (it.member_id, at));
                let named: BTreeMap<_, _> = named.collect();
                let named = join(named.iter().map(|(id, at)| format!("member {id} at {at}")));
                Step::Wait(format!(
                    "a leader of the existing cluster {cluster} (reachable: {named}). Start its \
                     other voters. {RECOVERY}"
                ))
            }
        }
    }

    fn propose(&self) -> Result<FoundingPlan, String> {
        let former = self.me.founding.as_ref().map_or(0, |record| record.former_cluster_id);
        if former != 0 && self.seeds.len() <= 1 {
            return Err(format!(
                "a member of cluster {}, from which it was removed. List one among its seeds, or \
                 empty its data directory to bootstrap a new cluster",
                ClusterId(former)
            ));
        }
        if self.seeds.is_empty() {
            return Ok(plan::of(vec![self.me]));
        }
        let elsewhere = self.reached().filter(|(_, state)| state.process != self.me.process);
        let elsewhere = elsewhere.map(|(_, state)| &state.known_member);
        if let Some(member) = self.known_members.iter().chain(elsewhere).find(|at| !at.is_empty()) {
            return Err(format!(
                "the existing cluster, which has a member at {member}. {RECOVERY}"
            ));
        }
        let seeds = self.verified_seeds()?;
        let processes: BTreeSet<u64> = seeds.iter().map(|seed| seed.process).collect();
        if !processes.contains(&self.me.process) {
            return Err(format!("the seeds to found the cluster: {}", join(self.seeds.iter())));
        }
        for seed in &seeds {
            let address = &seed.peer_address;
            if plan::accepted(seed).is_some() {
                return Err(format!("seed {address} to finish or abandon an earlier founding"));
            }
            if !seed.seed_processes.iter().eq(&processes) {
                return Err(format!(
                    "seed {address} to reach the same seeds: check that all have the same list"
                ));
            }
        }
        Ok(plan::of(seeds))
    }

    fn reached(&self) -> impl Iterator<Item = (&String, &ProbeResponse)> {
        self.responses.iter().filter_map(|(address, state)| Some((address, state.as_ref().ok()?)))
    }

    fn at(&self, address: &str) -> Option<&ProbeResponse> {
        self.responses.get(address)?.as_ref().ok()
    }

    /// Lists the given addresses whose probe failed, with each error once.
    fn unreachable<'a>(&self, addresses: impl Iterator<Item = &'a String>) -> String {
        let mut by_error: BTreeMap<&String, Vec<&String>> = BTreeMap::new();
        for address in addresses {
            if let Some(Err(error)) = self.responses.get(address) {
                by_error.entry(error).or_default().push(address);
            }
        }
        join(
            by_error
                .iter()
                .map(|(error, addresses)| format!("{} ({error})", join(addresses.iter()))),
        )
    }
}

fn join(items: impl Iterator<Item = impl ToString>) -> String {
    items.map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
