//! Warns when a changed network leaves saved state or source offsets behind: both belong to the id of a process.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write as _,
};

use futures::{StreamExt as _, stream};
use quorate_client::{
    Client,
    definition::{EdgeShare, NetworkDefinition},
    entries,
};
use quorate_core::Name;

/// How many processes are looked up concurrently.
const LOOKUPS_MAX: usize = 32;

/// Warns on standard error. The network is applied already, so a failed lookup is only a warning too.
pub(super) async fn warn(
    client: &Client,
    network: &Name,
    before: &NetworkDefinition,
    after: &NetworkDefinition,
) {
    let staying: BTreeSet<&Name> = after.spec.processes.iter().map(|it| &it.id).collect();
    let (old, new) = (keyed_targets(before), keyed_targets(after));
    let changed = old.iter().chain(&new).filter(|(port, _)| old.get(port) != new.get(port));
    let rekeyed: BTreeSet<&Name> = changed.flat_map(|(_, targets)| targets).copied().collect();
    let affected = before
        .spec
        .processes
        .iter()
        .map(|it| &it.id)
        .filter(|id| !staying.contains(id) || rekeyed.contains(id));
    let lookups: Vec<_> =
        affected.map(|id| warning(client, network, id, staying.contains(id))).collect();
    let mut warnings = stream::iter(lookups).buffered(LOOKUPS_MAX);
    while let Some(warning) = warnings.next().await {
        // Nobody may be reading.
        let print = |text: String| drop(writeln!(std::io::stderr(), "warning: {text}"));
        match warning {
            Ok(warning) => warning.into_iter().for_each(print),
            Err(error) => {
                return print(format!("cannot check for state that is left behind: {error}"));
            }
        }
    }
}

async fn warning(
    client: &Client,
    network: &Name,
    process: &Name,
    stays: bool,
) -> Result<Option<String>, quorate_client::Error> {
    let (state, offset) = (
        format!("networks/{network}/state/{process}/"),
        format!("networks/{network}/position/{process}"),
    );
    let has_state = client.count(entries(state.clone())).await?.value > 0;
    Ok(if has_state && stays {
        Some(format!(
            "keys move between the keyed targets, and the state of process {process} does not follow them: a moved key starts from zero"
        ))
    } else if has_state {
        Some(format!(
            "process {process} was removed, and its state stays under {state}: under a new id it starts from zero"
        ))
    } else if !stays && client.count(offset.clone()).await?.value > 0 {
        Some(format!(
            "source {process} was removed, and its offset stays in {offset}: under a new id it reads its input again from the start"
        ))
    } else {
        None
    })
}

/// The targets that share a port by key, by sender and port.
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
