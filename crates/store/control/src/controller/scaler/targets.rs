//! Target utilizations from a network's options, which override the cluster settings.

use std::collections::BTreeMap;

use quorate_core::{
    Key, Name, Network, RecordValue as _, State,
    internal::{SCALE_TARGET_PPM_MAX, logical_name},
};
use quorate_platform::log;

use crate::network::stored_options;

/// The target utilizations of a network's processes, in parts per million.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Targets {
    /// The target for processes without one of their own.
    pub(super) network: Option<u32>,
    /// Targets by process id in the stored spec.
    pub(super) processes: BTreeMap<Name, u32>,
}

impl Targets {
    /// Reads a network's targets. Values that are out of range or unreadable are ignored.
    pub(super) fn of(state: &State, network: &Name) -> Self {
        let options = match stored_options(state, network) {
            Ok(options) => options,
            Err(error) => {
                log::debug!(%network, %error, "its options cannot be read");
                return Self::default();
            }
        };
        let valid =
            |target: Option<u32>| target.filter(|it| (1..=SCALE_TARGET_PPM_MAX).contains(it));
        let stored = state.get(&Key::network(network)).and_then(|it| Network::of(&it.value));
        let of_process = |id: &Name| {
            let target = options.processes.get(&logical_name(id))?.scale_target_ppm;
            Some((id.clone(), valid(target)?))
        };
        let ids = stored.into_iter().flat_map(|it| &it.spec.processes).map(|it| &it.id);
        Self {
            network: valid(options.scale_target_ppm),
            processes: ids.filter_map(of_process).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Command, Record,
        dataflow::network::options_key,
        fixtures::{accept, chain, empty_state, name, put},
    };

    use super::*;

    #[test]
    fn targets_are_read_beside_what_workers_need() {
        let mut state = empty_state();
        accept(&mut state, &Command::ApplyNetwork(chain("net", 2)));
        let mut targets = |options: &'static str| {
            let entry = Record::Entry(options.into());
            accept(&mut state, &put(Key::entry(options_key(&name("net"))), entry));
            Targets::of(&state, &name("net"))
        };
        let read = targets(
            r#"{"scale_target_ppm":600000,"processes":{"p0":{"config":{"x":1},"scale_target_ppm":500000},"p1":{"scale_target_ppm":0}}}"#,
        );
        let expected =
            Targets { network: Some(600_000), processes: [(name("p0"), 500_000)].into() };
        assert_eq!(read, expected);
        assert_eq!(targets("no JSON"), Targets::default());
    }
}
