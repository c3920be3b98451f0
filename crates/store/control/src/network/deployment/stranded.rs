//! Refuses a definition that would separate saved state or a source's offset from its messages. Pure.
//!
//! Both are stored under the id of a process. A process with a new id starts from zero, a source with a new id reads
//! its input again, and a key that moves to another process leaves its value behind.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    KeyRange, Kind, Name, Rejection, State,
    dataflow::definition::EdgeShare,
    internal::{
        deployment::{PendingDefinition, below, find, has_offset},
        logical_name, network_key,
    },
    store::rejection::Reason,
};

use super::change::{Edges, edges};
use crate::network::{planned::stored, stored_options};

/// The areas that hold what a process has saved for its keys.
const STATE_AREAS: [&str; 2] = ["state", "timers"];

/// The keys that reach a process from one port with `share = "key"`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct KeyShare {
    /// The number of the port's targets.
    targets: usize,
    /// The ranks of the targets that lead to the process. Keys are assigned by rank, in the order of the ids.
    ranks: Vec<usize>,
}

/// Checks that a definition leaves nothing behind, unless it is forced.
pub(super) fn check(
    state: &State,
    name: &Name,
    wanted: &PendingDefinition,
) -> Result<(), Rejection> {
    if wanted.force {
        return Ok(());
    }
    match removed(state, name, wanted).or_else(|| rekeyed(state, name, wanted)) {
        Some(why) => Err(Rejection::new(Reason::PreconditionFailed, why)),
        None => Ok(()),
    }
}

/// Describes the first process that has state or an offset, and is missing from the definition.
fn removed(state: &State, name: &Name, wanted: &PendingDefinition) -> Option<String> {
    let kept: BTreeSet<Name> =
        wanted.spec.processes.iter().map(|process| logical_name(&process.id)).collect();
    let current = stored(state, name);
    let former: BTreeSet<Name> = match &current {
        Some((_, network)) => {
            network.spec.processes.iter().map(|process| logical_name(&process.id)).collect()
        }
        // The state of a deleted network stays, and a new one of that name takes it over.
        None => {
            let areas = STATE_AREAS.into_iter().chain(["position"]);
            areas.flat_map(|area| processes_in(state, name, area)).collect()
        }
    };

    for process in former.difference(&kept) {
        let position = find(state, network_key(&name, format_args!("position/{process}")));
        let loss = if has_state(state, name, process) {
            "saved state: under a new id it would start from zero"
        } else if position.is_some_and(|found| has_offset(&found.entry.value)) {
            "a stored offset: under a new id it would read its input again"
        } else {
            continue;
        };
        let removal = match current {
            Some(_) => "To remove it, pause the network and apply with force".to_owned(),
            None => format!("`quorate network reset {name} {process}` deletes what it has stored"),
        };
        return Some(format!(
            "the definition of network {name} lacks process {process}, which has {loss}. To rename it, first run \
             `quorate network rename {name} {process} NEW`. {removal}"
        ));
    }
    None
}

/// Describes the first process with state that would get a different part of the keys.
fn rekeyed(state: &State, name: &Name, wanted: &PendingDefinition) -> Option<String> {
    let (_, network) = stored(state, name)?;
    let options = stored_options(state, name).unwrap_or_default();
    let before = edges(&network.spec, &options);
    let after = edges(&wanted.spec, wanted.options.as_ref().unwrap_or(&options));
    if before == after {
        return None;
    }

    let before = key_shares(&before);
    let after = key_shares(&after);
    let mut changed = before.keys().chain(after.keys());
    let process =
        changed.find(|id| before.get(*id) != after.get(*id) && has_state(state, name, id))?;
    Some(format!(
        "the connections with share = \"key\" would send other keys to process {process} of network {name}, which has saved \
         state: a moved key would start from zero. One process with `shards = N` keeps its state when N changes. To change \
         the connections anyway, pause the network and apply with force"
    ))
}

/// Returns the shares of each process that gets only a part of some port's keys.
fn key_shares(edges: &Edges) -> BTreeMap<&Name, BTreeSet<KeyShare>> {
    let mut receivers = BTreeMap::<&Name, Vec<&Name>>::new();
    let mut ports = BTreeMap::<_, Vec<&Name>>::new();
    for ((from, to), (port, share)) in edges {
        receivers.entry(from).or_default().push(to);
        if *share == EdgeShare::Key {
            ports.entry((from, port)).or_default().push(to);
        }
    }

    let mut shares = BTreeMap::<&Name, BTreeSet<KeyShare>>::new();
    for ((sender, _), targets) in ports {
        let mut reached = BTreeMap::<&Name, Vec<usize>>::new();
        for (rank, target) in targets.iter().enumerate() {
            // What returns to the sender is divided again.
            let mut seen = BTreeSet::from([sender]);
            let mut rest = vec![*target];
            while let Some(process) = rest.pop() {
                if seen.insert(process) {
                    reached.entry(process).or_default().push(rank);
                    rest.extend(receivers.get(process).into_iter().flatten());
                }
            }
        }
        for (process, ranks) in reached {
            if ranks.len() < targets.len() {
                let share = KeyShare { targets: targets.len(), ranks };
                shares.entry(process).or_default().insert(share);
            }
        }
    }
    shares
}

fn has_state(state: &State, name: &Name, process: &Name) -> bool {
    STATE_AREAS.iter().any(|area| {
        below(state, network_key(&name, format_args!("{area}/{process}/"))).next().is_some()
    })
}

/// Lists the processes that have keys in an area, without reading more than two keys of each.
fn processes_in(state: &State, name: &Name, area: &str) -> Vec<Name> {
    let prefix = network_key(&name, format_args!("{area}/"));
    let mut processes = Vec::new();
    let mut start = prefix.clone().into_bytes();
    loop {
        let range = KeyRange::Bounds { kind: Kind::Entry, start: start.into(), end: "".into() };
        let next = state.range(&range).next();
        let Some(rest) = next.and_then(|(key, _)| key.bytes.strip_prefix(prefix.as_bytes())) else {
            return processes;
        };
        // `0` is the byte after `/`, so it skips the keys below the process.
        let (id, successor) = match rest.iter().position(|byte| *byte == b'/') {
            Some(slash) => (&rest[..slash], b'0'),
            None => (rest, 0),
        };
        processes.extend(str::from_utf8(id).ok().and_then(|id| Name::new(id).ok()));
        start = [prefix.as_bytes(), id, &[successor]].concat();
    }
}
