//! The true-rate rule: computes in one pass how many instances each process needs for the network's
//! offered load.
//!
//! An instance's true processing rate is the records that it processes per busy second, and a
//! process's selectivity is the records that it sends per record processed. Neither depends on
//! whether the process keeps up. The rate offered from outside can therefore be propagated through
//! the network, in topological order:
//!
//! ```text
//! target rate of a process = offered from outside + sum over senders of
//!                            target rate of the sender * (sent to it / processed by the sender)
//! instances = ceil(target rate / (records per busy second of an instance * target load))
//! ```
//!
//! A cycle is condensed to one process. Its input is what its members processed minus what they
//! sent each other; if it is offered g times that, each member must process g times what it does
//! now. While a queue on the cycle grows or shrinks, this is an estimate that later rounds correct.
//!
//! Source: V. Kalavri, J. Liagouris, M. Hoffmann, D. Dimitrova, M. Forshaw, T. Roscoe, "Three steps
//! is all you need: fast, accurate, automatic scaling decisions for distributed streaming dataflows"
//! (DS2), OSDI 2018, section 3. There, operators are assumed to be busy all the time (target load
//! 1), the network to have no cycle, and all output to go to every receiver.
//!
//! Invariants: rates are in records per 1,000,000 seconds and saturate at `u64::MAX` (18 * 10^12
//! records per second); no product exceeds 128 bits; no recursion.

use super::{
    ScaleRequest,
    decision::{Fallback, MeasuredRates},
    observation::{FlowCounts, Observation, total_flow},
    policy::Cycles,
    rules::saturate,
};
use crate::partitioning::topology::Condensation;

/// The computed demand of one process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Demand {
    Needs {
        /// The instances needed to handle the offered rate at the target load.
        instances: u32,
        /// The load of the current instances at the offered rate, in parts per million. Above
        /// 1,000,000 if they cannot keep up.
        load_ppm: u64,
        /// The measured rates behind the result. `None` if the process was never busy.
        rates: Option<MeasuredRates>,
    },
    Unknown(Fallback),
}

const NOTHING: Demand = Demand::Needs { instances: 0, load_ppm: 0, rates: None };

/// Returns the demand of each process. Both the result and `recent`, the observations in the
/// window, are indexed by process number.
pub(super) fn demands(
    request: &ScaleRequest<'_>,
    targets: &[u32],
    recent: &[&[Observation]],
    cycles: Cycles,
) -> Vec<Demand> {
    let condensed = Condensation::of(request.view);
    let fresh = vec![Inflow::default(); recent.len()];
    let flows = recent.iter().map(|seen| total_flow(seen)).collect();
    let mut pass = Pass { request, targets, condensed: &condensed, cycles, flows, inflow: fresh };
    let mut demands = vec![NOTHING; recent.len()];
    for members in condensed.components() {
        let outcome = pass.judge(members);
        for member in members {
            demands[*member as usize] = pass.demand(*member, &outcome);
            pass.send(*member, &outcome);
        }
    }
    demands
}

/// A process's input rate from other components if everything keeps up.
#[derive(Debug, Clone, Default)]
struct Inflow {
    rate: u64,
    /// An upstream process whose rates are unknown.
    unknown: Option<u32>,
}

/// The result for one strongly connected component.
enum Outcome {
    /// The component will process `offered / entered` times its current rate.
    Grows { offered: u64, entered: u64 },
    /// The policy falls back for this cycle, so its output rate is assumed to stay the same.
    Stays(Fallback),
    /// The component's demand and output are unknown, because of the given process.
    Unknown(Fallback, u32),
}

struct Pass<'a> {
    request: &'a ScaleRequest<'a>,
    targets: &'a [u32],
    condensed: &'a Condensation,
    cycles: Cycles,
    flows: Vec<Option<FlowCounts>>,
    inflow: Vec<Inflow>,
}

impl Pass<'_> {
    fn judge(&self, members: &[u32]) -> Outcome {
        let is_unseen = |member: &&u32| self.flows[**member as usize].is_none();
        let depends = |member: &u32| self.inflow[*member as usize].unknown;
        let unseen = members.iter().find(is_unseen).copied();
        if let Some(culprit) = unseen.or_else(|| members.iter().find_map(depends)) {
            return self.unknown(culprit);
        }
        let is_cycle = self.inner(members).next().is_some();
        if is_cycle && self.cycles == Cycles::FallBack {
            return Outcome::Stays(Fallback::OnCycle);
        }
        let offered = members.iter().fold(0_u64, |sum, member| {
            let arrived = self.rate(*member, |flow| flow.arrived);
            sum.saturating_add(self.inflow[*member as usize].rate).saturating_add(arrived)
        });
        let processed = members.iter().fold(0_u128, |sum, member| {
            sum + u128::from(self.rate(*member, |flow| flow.processed))
        });
        let inner = self.inner(members).map(u128::from).sum();
        let entered = u64::try_from(processed.saturating_sub(inner)).unwrap_or(u64::MAX);
        match (offered, entered, is_cycle) {
            (0, _, _) => Outcome::Grows { offered: 0, entered: 1 },
            (_, 0, true) => Outcome::Unknown(Fallback::ClosedCycle, members[0]),
            (_, 0, false) => self.unknown(members[0]),
            _ => Outcome::Grows { offered, entered },
        }
    }

    fn unknown(&self, culprit: u32) -> Outcome {
        let process = self.request.view.processes()[culprit as usize].id.clone();
        Outcome::Unknown(Fallback::RatesUnknown { process }, culprit)
    }

    /// Returns the rates of the edges within a component, including self-loops.
    fn inner(&self, members: &[u32]) -> impl Iterator<Item = u64> {
        members.iter().flat_map(|member| {
            let edges = (0..).zip(self.request.view.edges_from(*member));
            let inner = edges.filter(|(_, edge)| self.condensed.are_together(edge.from, edge.to));
            inner.map(|(at, _)| self.sent_rate(*member, at))
        })
    }

    fn demand(&self, member: u32, outcome: &Outcome) -> Demand {
        let (offered, entered) = match outcome {
            Outcome::Grows { offered, entered } => (*offered, *entered),
            Outcome::Stays(fallback) | Outcome::Unknown(fallback, _) => {
                return Demand::Unknown(fallback.clone());
            }
        };
        let Some(flow) = &self.flows[member as usize] else {
            return NOTHING;
        };
        let target = grown(self.rate(member, |flow| flow.processed), offered, entered);
        let busy = u128::from(target) * u128::from(flow.busy_us);
        // Units: the rate and the busy time each carry a factor of a million, and the load keeps
        // one.
        let per_load = 1_000_000 * u128::from(flow.processed.max(1));
        let parallelism = self.request.observed[member as usize].parallelism;
        let load = busy / (per_load * u128::from(parallelism));
        let instances = busy.div_ceil(per_load * u128::from(self.targets[member as usize]));
        Demand::Needs {
            instances: saturate(instances),
            load_ppm: u64::try_from(load).unwrap_or(u64::MAX),
            rates: (flow.busy_us > 0).then(|| MeasuredRates {
                offered: target / 1_000,
                of_instance: rate(flow.processed, flow.busy_us.div_ceil(1_000)) / 1_000,
            }),
        }
    }

    /// Propagates a member's projected output to other components.
    fn send(&mut self, member: u32, outcome: &Outcome) {
        for (at, edge) in self.request.view.edges_from(member).iter().enumerate() {
            if self.condensed.are_together(edge.from, edge.to) {
                continue;
            }
            let now = self.sent_rate(member, at);
            let inflow = &mut self.inflow[edge.to as usize];
            let more = match outcome {
                Outcome::Grows { offered, entered } => grown(now, *offered, *entered),
                Outcome::Stays(_) => now,
                Outcome::Unknown(_, culprit) => {
                    inflow.unknown.get_or_insert(*culprit);
                    continue;
                }
            };
            inflow.rate = inflow.rate.saturating_add(more);
        }
    }

    fn rate(&self, process: u32, count: impl Fn(&FlowCounts) -> u64) -> u64 {
        self.flows[process as usize].as_ref().map_or(0, |flow| rate(count(flow), flow.interval_ms))
    }

    /// Returns the rate on the process's outgoing edge at index `at`.
    fn sent_rate(&self, process: u32, at: usize) -> u64 {
        self.rate(process, |flow| flow.sent.get(at).copied().unwrap_or(0))
    }
}

/// Converts a count over an interval to records per 1,000,000 seconds.
fn rate(count: u64, interval_ms: u64) -> u64 {
    let rate = (u128::from(count) * 1_000_000_000).checked_div(u128::from(interval_ms));
    rate.map_or(0, |rate| u64::try_from(rate).unwrap_or(u64::MAX))
}

/// Scales a rate by `offered / entered`.
fn grown(rate: u64, offered: u64, entered: u64) -> u64 {
    let rate = (u128::from(rate) * u128::from(offered)).checked_div(u128::from(entered));
    rate.map_or(0, |rate| u64::try_from(rate).unwrap_or(u64::MAX))
}
