//! The loads to which processes are scaled, where their network says something else than the settings.

use std::collections::BTreeMap;

use quorate_core::{Name, State, definition::ProcessOptions, internal::SCALE_TARGET_PPM_MAX};

use crate::network::stored_options;

/// The targets of a network's processes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Targets {
    /// Of all that have no own.
    pub(super) network: Option<u32>,
    /// By process.
    pub(super) processes: BTreeMap<Name, u32>,
}

impl Targets {
    /// Those of a network. What cannot be a target, or cannot be read, is left out.
    pub(super) fn of(state: &State, network: &Name) -> Self {
        let options = match stored_options(state, network) {
            Ok(options) => options,
            Err(error) => {
                tracing::debug!(%network, %error, "its options cannot be read");
                return Self::default();
            }
        };
        let valid =
            |target: Option<u32>| target.filter(|it| (1..=SCALE_TARGET_PPM_MAX).contains(it));
        let of_process = |(id, it): (Name, ProcessOptions)| Some((id, valid(it.scale_target_ppm)?));
        Self {
            network: valid(options.scale_target_ppm),
            processes: options.processes.into_iter().filter_map(of_process).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Key, Record,
        fixtures::{accept, empty_state, name, put},
        network::options_key,
    };

    use super::*;

    #[test]
    fn targets_are_read_beside_what_workers_need() {
        let mut state = empty_state();
        let mut targets = |options: &'static str| {
            let entry = Record::Entry(options.into());
            accept(&mut state, &put(Key::entry(options_key(&name("net"))), entry));
            Targets::of(&state, &name("net"))
        };
        let read = targets(
            r#"{"scale_target_ppm":600000,"processes":{"a":{"config":{"x":1},"scale_target_ppm":500000},"b":{"scale_target_ppm":0}}}"#,
        );
        let expected = Targets { network: Some(600_000), processes: [(name("a"), 500_000)].into() };
        assert_eq!(read, expected);
        assert_eq!(targets("no JSON"), Targets::default());
    }
}
