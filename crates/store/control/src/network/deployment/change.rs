//! Decides whether a change of a definition affects in-flight messages.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, NetworkSpec, State,
    dataflow::definition::{EdgeShare, NetworkOptions},
    internal::{
        deployment::{PendingDefinition, below, callers_prefix, find},
        logical_name, network_key,
    },
};

use crate::network::{planned::stored, stored_options};

/// The port and the sharing of each edge between logical processes.
pub(super) type Edges = BTreeMap<(Name, Name), (Option<Name>, EdgeShare)>;

/// Returns whether an in-flight message could lose its receiver, or be redelivered under another
/// id.
///
/// New branches, shards, instances and placement do neither. Nor does the removal of a process that has no connection
/// and no unfinished message.
pub(super) fn affects_messages(state: &State, name: &Name, wanted: &PendingDefinition) -> bool {
    let Some((_, network)) = stored(state, name) else { return false };
    let options = stored_options(state, name).unwrap_or_default();
    let new_options = wanted.options.as_ref().unwrap_or(&options);
    let (before, after) = (edges(&network.spec, &options), edges(&wanted.spec, new_options));
    // The ids of a keyed target's outputs depend on all its inputs.
    let keyed = before.iter().filter(|(_, (_, share))| *share == EdgeShare::Key);
    let keyed: BTreeSet<&Name> = keyed.map(|((_, to), _)| to).collect();
    let mut added = after.iter().filter(|(edge, _)| !before.contains_key(edge));
    if before.iter().any(|(edge, route)| after.get(edge) != Some(route))
        || added.any(|((_, to), (_, share))| *share == EdgeShare::Key || keyed.contains(to))
    {
        return true;
    }
    let (old, new) = (components(&network.spec), components(&wanted.spec));
    let config = |options: &NetworkOptions, id| {
        options.processes.get(id).map(|it| it.config.clone()).unwrap_or_default()
    };
    let restarted = old.iter().filter(|(id, component)| {
        new.get(id) != Some(component) || config(&options, *id) != config(new_options, *id)
    });
    old.keys().any(|id| !new.contains_key(id) && may_have_own_messages(state, name, id))
        || may_count_twice(state, name, &before, restarted.map(|(id, _)| id))
}

/// Returns whether a process may have messages in flight that no connection brought to it.
fn may_have_own_messages(state: &State, name: &Name, process: &Name) -> bool {
    let areas = ["spilled", "timers", "batches", "commits"];
    let prefixes = areas.map(|area| network_key(&name, format_args!("{area}/{process}/")));
    let mut prefixes = prefixes.into_iter().chain([callers_prefix(name, process.as_str())]);
    prefixes.any(|prefix| below(state, prefix).next().is_some())
}

/// Returns whether a `restarted` process, running different code, could give its outputs different
/// keys and thus different ids, while saved state downstream depends on them.
fn may_count_twice<'a>(
    state: &State,
    name: &Name,
    edges: &'a Edges,
    restarted: impl Iterator<Item = &'a Name>,
) -> bool {
    let has = |area: &str, id: &Name| {
        below(state, network_key(&name, format_args!("{area}/{id}/"))).next().is_some()
    };
    let is_source =
        |id: &Name| find(state, network_key(&name, format_args!("position/{id}"))).is_some();
    // A stuck process cannot drain, and the change may be the fix.
    let is_exempt = |id| {
        is_source(id)
            || ["commits", "batches", "problems/process_stuck"].iter().any(|it| has(it, id))
    };
    let mut rest: Vec<&Name> = restarted.filter(|id| !is_exempt(*id)).collect();
    let mut receivers = BTreeMap::<&Name, Vec<&Name>>::new();
    edges.keys().for_each(|(from, to)| receivers.entry(from).or_default().push(to));
    while let Some(process) = rest.pop() {
        if has("commits", process) {
            return true;
        }
        rest.extend(receivers.remove(process).unwrap_or_default());
    }
    false
}

fn components(spec: &NetworkSpec) -> BTreeMap<Name, &str> {
    spec.processes.iter().map(|it| (logical_name(&it.id), it.component.as_str())).collect()
}

pub(super) fn edges(spec: &NetworkSpec, options: &NetworkOptions) -> Edges {
    let ends = spec.connections.iter().map(|it| (logical_name(&it.from), logical_name(&it.to)));
    let with_route = ends.map(|(from, to)| {
        let edge = options.edge(&from, &to);
        ((from, to), (edge.port.filter(|port| port.as_str() != "out"), edge.share))
    });
    with_route.collect()
}
