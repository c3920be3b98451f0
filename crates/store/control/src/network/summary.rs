//! Summary figures of stored networks.

use quorate_core::{Connection, Name, Network, State};
use quorate_proto::convert::NetworkNumbers;

use super::planned::stored;

/// Returns a network's summary figures, or `None` if it does not exist.
#[must_use]
pub fn summary(state: &State, name: &Name) -> Option<NetworkNumbers> {
    let (_, network) = stored(state, name)?;
    let connections = state.all_in::<Connection>(name).map(|(_, connection)| connection);
    Some(NetworkNumbers::count(name, network, connections))
}

/// Returns the summary figures of all networks, sorted by name.
#[must_use]
pub fn summaries(state: &State) -> Vec<NetworkNumbers> {
    state.all::<Network>().filter_map(|(name, _)| summary(state, &name)).collect()
}
