//! Finds where a changed network puts saved state or source offsets at risk: both belong to the id of a process.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};
use quorate_core::Name;
use quorate_core::internal::network_key;

use crate::{
    Client, Error,
    dataflow::definition::{EdgeShare, NetworkDefinition},
    entries,
};

/// How many processes are looked up concurrently.
const LOOKUPS_MAX: usize = 32;

/// What a new definition does to a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Removed,
    /// The process is a keyed target, and the set of targets has changed.
    Rekeyed,
}

/// Returns warnings about state that a change has left behind. The change is already applied, so a
/// failed lookup is also only a warning.
pub async fn state_warnings(
    client: &Client,
    network: &Name,
    before: &NetworkDefinition,
    after: &NetworkDefinition,
) -> Vec<String> {
    let lookups: Vec<_> = changes(before, after)
        .into_iter()
        .map(|(id, change)| warning(client, network, id, change))
        .collect();
    let (mut results, mut warnings) = (stream::iter(lookups).buffered(LOOKUPS_MAX), Vec::new());
    while let Some(result) = results.next().await {
        match result {
            Ok(warning) => warnings.extend(warning),
            Err(error) => {
                warnings.push(format!("cannot check for state that is left behind: {error}"));
                break;
            }
        }
    }
    warnings
}

async fn warning(
    client: &Client,
    network: &Name,
    process: &Name,
    change: Change,
) -> Result<Option<String>, Error> {
    let key = |area: &str| network_key(&network, format_args!("{area}/{process}"));
    let has = async |area| Ok::<_, Error>(client.count(entries(key(area) + "/")).await?.value > 0);
    let remedy = format!(
        "`quorate network rename {network} {process} NEW --replace` moves it, and `quorate network reset {network} {process}` \
         deletes it"
    );
    Ok(Some(match (change, has("state").await?) {
        (Change::Rekeyed, true) => format!(
            "the state of process {process} does not follow its keys to other targets: a moved key starts from zero. \
             One process with `shards = N` keeps its state when N changes"
        ),
        (Change::Removed, true) => format!(
            "process {process} was removed, and its state stays under {}/: under a new id it starts from zero. {remedy}",
            key("state")
        ),
        (Change::Removed, _) if has("spilled").await? => format!(
            "source {process} was removed with undelivered messages: unless `quorate network failed {network}` lists them, \
             they wait for a source with that id"
        ),
        (Change::Removed, _) if client.count(key("position")).await?.value > 0 => format!(
            "source {process} was removed, and its offset stays in {}: under a new id it starts from the beginning. {remedy}",
            key("position")
        ),
        _ => return Ok(None),
    }))
}

fn changes<'a>(
    before: &'a NetworkDefinition,
    after: &'a NetworkDefinition,
) -> BTreeMap<&'a Name, Change> {
    let (old, new) = (keyed_targets(before), keyed_targets(after));
    let kept: BTreeSet<&Name> = after.spec.processes.iter().map(|it| &it.id).collect();
    let mut changes = BTreeMap::new();
    let rekeyed = old.iter().chain(&new).filter(|(port, _)| old.get(port) != new.get(port));
    changes.extend(rekeyed.flat_map(|(_, targets)| targets).map(|id| (*id, Change::Rekeyed)));
    let gone = before.spec.processes.iter().filter(|it| !kept.contains(&it.id));
    changes.extend(gone.map(|it| (&it.id, Change::Removed)));
    changes
}

/// Returns the key-partitioned targets of each sender and port.
fn keyed_targets(
    definition: &NetworkDefinition,
) -> BTreeMap<(&Name, Option<Name>), BTreeSet<&Name>> {
    let mut targets: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for edge in &definition.spec.connections {
        let options = definition.options.edge(&edge.from, &edge.to);
        if options.share == EdgeShare::Key {
            targets.entry((&edge.from, options.port)).or_default().insert(&edge.to);
        }
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dataflow::network_file::{Format, parse_definition};

    /// Edges are `a>b`, or `a=b` if they are keyed.
    fn network(edges: &str) -> NetworkDefinition {
        let ids: BTreeSet<char> = edges.chars().filter(char::is_ascii_lowercase).collect();
        let processes =
            ids.iter().map(|id| format!("[[processes]]\nid = '{id}'\ncomponent = 'c'\n"));
        let connections = edges.split(' ').map(|edge| {
            let share = if edge.contains('=') { "key" } else { "copy" };
            format!(
                "[[connections]]\nfrom = '{}'\nto = '{}'\nshare = '{share}'\n",
                &edge[..1],
                &edge[2..]
            )
        });
        parse_definition(
            &processes.chain(connections).collect::<String>(),
            Format::Toml,
            "n.toml".as_ref(),
        )
        .unwrap()
    }

    #[test]
    fn only_affected_processes_are_named() {
        for (before, after, expected) in [
            ("a>b", "a>b a>c", ""),
            ("a>b b>c", "a>x x>b b>c", ""),
            ("a>b b>c", "a>x x>c", "b:Removed"),
            ("a=b a=c b>d c>d", "a=b b>d", "b:Rekeyed c:Removed"),
        ] {
            let (before, after) = (network(before), network(after));
            let found: Vec<_> =
                changes(&before, &after).iter().map(|(id, it)| format!("{id}:{it:?}")).collect();
            assert_eq!(found.join(" "), expected);
        }
    }
}
