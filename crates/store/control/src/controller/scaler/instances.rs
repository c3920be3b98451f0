//! Computes the desired instance counts of a network's processes from a state. Pure.

use std::collections::BTreeMap;

use quorate_core::{
    Command, Key, Name, NetworkSpec, PartitionId, Process, Record, Resources, ScaleProcesses,
    ScaledProcess, Settings, State,
    registry::plan::{Basis, ProcessScaling},
};
use quorate_plan::{
    Cycles, NetworkView, ScaleDecision, ScaleHistory, ScalePolicy, ScaleRequest, ScaleRule,
    Scaling, UpLimit, scale_to,
};

use super::{
    observed::{Place, places},
    room::{SpareCapacity, sources},
    targets::Targets,
};
use crate::controller::runner::{Action, ActionCount};

/// Length limit for appending further processes' explanations to a command's reason.
const REASON_BYTES_MAX: usize = 900;

/// The scaling decisions for one network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScalePlan {
    /// Decisions for the processes whose parallelism bounds allow scaling, sorted by partition and
    /// id.
    pub decisions: Vec<ProcessScaling>,
    /// The command that applies the decisions. `None` if nothing changes.
    pub command: Option<Command>,
    /// Scaling history to carry into the next pass.
    pub(crate) history: ScaleHistory,
}

impl ScalePlan {
    /// Returns the action to propose, if any.
    pub(super) fn act(&self) -> Option<Action> {
        let command = self.command.clone()?;
        let changed = || self.decisions.iter().filter(|it| it.wanted != it.parallelism);
        let up = changed().filter(|it| it.wanted > it.parallelism).count() as u64;
        let down = changed().count() as u64 - up;
        let mut reason = String::new();
        for (index, it) in changed().enumerate() {
            if index > 0 && reason.len() + it.why.len() > REASON_BYTES_MAX {
                reason.push_str(&format!(". And {} more", changed().count() - index));
                break;
            }
            let between = if index > 0 { ". " } else { "" };
            reason.push_str(&format!("{between}{}", it.why));
        }
        Some(Action {
            command,
            reason,
            tally: ActionCount::Planned(vec![("up", up), ("down", down)]),
        })
    }
}

/// Builds the scaling policy from the cluster settings.
pub(super) fn policy(settings: &Settings) -> ScalePolicy {
    let small = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
    ScalePolicy {
        target_ppm: small(settings.scale_target_ppm),
        tolerance_ppm: small(settings.scale_tolerance_ppm),
        down_stabilisation_ms: settings.scale_down_stabilisation_ms,
        up_limit: Some(UpLimit {
            times: 2,
            plus: small(settings.scale_up_instances_max),
            period_ms: settings.scale_up_period_ms,
        }),
        ..ScalePolicy::default()
    }
}

/// Plans immediately, ignoring the scale-down stabilization window. Returns `None` if the network
/// does not exist.
///
/// # Errors
/// Fails only if the state violates its invariants.
pub fn plan_now(state: &State, name: &Name) -> Result<Option<ScalePlan>, String> {
    if state.get(&Key::network(name)).is_none() {
        return Ok(None);
    }
    let policy = ScalePolicy { down_stabilisation_ms: 0, ..policy(state.settings()) };
    let history = ScaleHistory::default();
    let nothing = || ScalePlan { decisions: Vec::new(), command: None, history: history.clone() };
    let planned = plan(state, name, &policy, &history, 0, &mut SpareCapacity::of(state))?;
    Ok(Some(planned.unwrap_or_else(nothing)))
}

/// Plans for one network. Returns `None` if it does not exist or none of its processes can scale.
pub(super) fn plan(
    state: &State,
    name: &Name,
    policy: &ScalePolicy,
    history: &ScaleHistory,
    now_ms: u64,
    room: &mut SpareCapacity,
) -> Result<Option<ScalePlan>, String> {
    let Some(Record::Network(network)) = state.get(&Key::network(name)).map(|it| &it.value) else {
        return Ok(None);
    };
    let spec = &network.spec;
    if !spec.processes.iter().any(has_choice) {
        return Ok(None);
    }
    let (places, scaling) = decide(state, name, spec, policy, history, now_ms)?;
    let chosen = scaling.decisions.iter().zip(&places).zip(&spec.processes);
    let chosen: Vec<_> = chosen.filter(|(_, process)| has_choice(process)).collect();
    let fewer = |decision: &ScaleDecision| decision.wanted < decision.parallelism;
    // Scale-downs come first, so that other processes can use the freed resources.
    for ((decision, place), process) in chosen.iter().filter(|((it, _), _)| fewer(it)) {
        let freed = i64::from(decision.parallelism) - i64::from(decision.wanted);
        room.take(&sources(state, &place.id, place.owner()), &process.needs, -freed);
    }
    let fitted = chosen.iter().map(|((it, place), process)| fit(state, it, place, process, room));
    let mut decisions: Vec<ProcessScaling> = fitted.collect();
    decisions
        .sort_by(|a, b| (a.partition.index(), &a.process).cmp(&(b.partition.index(), &b.process)));
    let command = command(state, name, &decisions);
    Ok(Some(ScalePlan { decisions, command, history: scaling.history }))
}

fn has_choice(process: &Process) -> bool {
    process.parallelism.min < process.parallelism.max
}

/// Returns the resources each partition of a network would need at the recommended instance counts,
/// ignoring worker capacity.
pub(in crate::controller) fn needed(
    state: &State,
    name: &Name,
    spec: &NetworkSpec,
) -> Result<BTreeMap<PartitionId, Resources>, String> {
    let (policy, history) = (policy(state.settings()), ScaleHistory::default());
    let (places, scaling) = decide(state, name, spec, &policy, &history, 0)?;
    let mut needed: BTreeMap<PartitionId, Resources> = BTreeMap::new();
    for ((decision, place), process) in scaling.decisions.iter().zip(places).zip(&spec.processes) {
        needed.entry(place.id).or_default().add(&process.needs, decision.recommended);
    }
    Ok(needed)
}

/// Computes the instance counts that a network's load calls for. Also returns each process's
/// placement.
fn decide(
    state: &State,
    name: &Name,
    spec: &NetworkSpec,
    policy: &ScalePolicy,
    history: &ScaleHistory,
    now_ms: u64,
) -> Result<(Vec<Place>, Scaling), String> {
    let places = places(state, name, spec)?;
    let view = NetworkView::new(spec).map_err(|error| error.to_string())?;
    let observed = places.iter().zip(0..).map(|(it, number)| it.observed(&view, number, now_ms));
    let observed: Vec<_> = observed.collect();
    let targets = Targets::of(state, name);
    let rule = match places.iter().any(Place::has_rates) {
        true => ScaleRule::TrueRate { cycles: Cycles::Condense },
        false => ScaleRule::Load,
    };
    let target_ppm = targets.network.unwrap_or(policy.target_ppm);
    let policy = &ScalePolicy { rule, target_ppm, ..*policy };
    let request = ScaleRequest { view: &view, observed: &observed, policy, history, now_ms };
    let scaling = scale_to(&request, &targets.processes).map_err(|error| error.to_string())?;
    Ok((places, scaling))
}

/// Limits a scale-up to the resources available in the worker and the pool, and reserves them.
fn fit(
    state: &State,
    decision: &ScaleDecision,
    place: &Place,
    process: &Process,
    room: &mut SpareCapacity,
) -> ProcessScaling {
    let ScaleDecision { parallelism, mut wanted, .. } = *decision;
    let mut lacking = None;
    if wanted > parallelism {
        let sources = sources(state, &place.id, place.owner());
        let (more, lacks) = room.more(&sources, &process.needs, wanted - parallelism);
        room.take(&sources, &process.needs, i64::from(more));
        (wanted, lacking) = (parallelism + more, lacks);
    }
    let mut why = decision.to_string();
    if let Some(lack) = &lacking {
        why.push_str(&format!("; {lack} for {wanted}"));
    }
    let lacking = lacking.map(|lack| lack.resource);
    let (partition, process) = (place.id.clone(), process.id.clone());
    ProcessScaling { partition, process, parallelism, wanted, why, lacking }
}

fn command(state: &State, name: &Name, decisions: &[ProcessScaling]) -> Option<Command> {
    let max = usize::try_from(state.settings().command_changes_max).unwrap_or(usize::MAX);
    let mut partitions: Vec<&PartitionId> = Vec::new();
    let mut changes = Vec::new();
    for it in decisions.iter().filter(|it| it.wanted != it.parallelism) {
        if partitions.last() != Some(&&it.partition) {
            // The remaining partitions wait for the next pass.
            if partitions.len() == max {
                break;
            }
            partitions.push(&it.partition);
        }
        changes.push(ScaledProcess {
            partition: it.partition.index(),
            process: it.process.clone(),
            parallelism: it.wanted,
        });
    }
    if changes.is_empty() {
        return None;
    }
    let keys = partitions.into_iter().map(Key::partition).chain([Key::network(name)]);
    let basis = Basis::of(state, keys);
    Some(Command::ScaleProcesses(ScaleProcesses { network: name.clone(), changes, basis }))
}
