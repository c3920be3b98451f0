//! Plans the single command that applies a spec together with its options. Pure.

use quorate_core::{
    ApplyNetwork, Command, Key, Name, NetworkSpec, Record, Rejection, State,
    dataflow::definition::NetworkOptions,
    dataflow::network::options_key,
    internal::{changes_options, define_network},
};
use quorate_plan::Strategies;

use super::planned::{Planned, asked_for, places, plan_with_options, stored};

/// Reads a network's stored options. Only a direct write of the entry can make them invalid.
pub fn stored_options(state: &State, name: &Name) -> serde_json::Result<NetworkOptions> {
    match state.get(&Key::entry(options_key(name))).map(|record| &record.value) {
        Some(Record::Entry(entry)) => NetworkOptions::decode(&entry.value),
        _ => Ok(NetworkOptions::default()),
    }
}

/// Like [`plan_apply`](super::plan_apply), but the command also replaces the options. It carries them even if they are
/// unchanged, so that two concurrent applies cannot leave one's spec with the other's options.
pub(crate) fn plan_definition(
    state: &State,
    strategies: &Strategies,
    name: &Name,
    spec: NetworkSpec,
    options: NetworkOptions,
) -> Result<Planned, Rejection> {
    let options_change = changes_options(state, name, &spec, &options)?;
    let spec_only = plan_with_options(state, strategies, name, spec, Some(&options))?;
    let (network, described, numbers) = match spec_only {
        unchanged @ Planned::Unchanged(_) if !options_change => return Ok(unchanged),
        Planned::Unchanged(numbers) => {
            (current(state, name), asked_for(state, name).cloned(), numbers)
        }
        Planned::Change(Command::ApplyNetwork(network), numbers) => (network, None, numbers),
        Planned::Change(Command::ReshapeNetwork(it), numbers) => {
            (it.network, Some(it.described), numbers)
        }
        Planned::Change(..) => unreachable!("a plan applies or reshapes a network"),
    };
    Ok(Planned::Change(define_network(network, described, options), numbers))
}

/// Returns a plan that leaves an existing network unchanged.
fn current(state: &State, name: &Name) -> ApplyNetwork {
    let (modified, network) = stored(state, name).expect("an unchanged network exists");
    let spec = network.spec.clone();
    let assignment = places(state, name, &spec).into_iter().flatten().collect();
    ApplyNetwork { name: name.clone(), spec, assignment, basis: Some(modified) }
}
