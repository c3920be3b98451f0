//! `[partitions]`, `[resources]`, `[connections]` and `[health]`: initial values of the cluster's
//! settings.
//!
//! Settings are cluster-wide and replicated through the log. The member that bootstraps a new
//! cluster writes its file's values to the log once. From then on the log is authoritative, and a
//! file that differs is only reported. A setting's section comes from its definition
//! ([`section_of`]), so a new setting needs no change here.

use std::collections::BTreeMap;

use quorate_core::{
    Command, Key, KeyRange, Level, Name, Operation, Precondition, Record, SETTINGS, Settings,
    State, Test, Transaction,
    cluster::setting::{SettingDefinition, definition, section_of},
};
use serde::Deserialize;

use super::validate::Problem;

/// Setting values by name.
pub(super) type Values = BTreeMap<String, u64>;

/// Initial values of the cluster settings, as given in the configuration file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct InitialSettings {
    /// `[partitions]`: sizes, limits, placement and balance.
    pub partitions: Values,
    /// `[resources]`: pools and how they are shared.
    pub resources: Values,
    /// `[connections]`: limits, time-outs and retries between partitions.
    pub connections: Values,
    /// `[health]`: checks and alerts.
    pub health: Values,
}

/// Settings that a new cluster writes even if its file does not set them. It may begin at a feature level with other
/// defaults, since a founder may be of the last release.
const OF_NEW_CLUSTERS: [&str; 2] = ["balance_interval_ms", "split_enabled"];

impl InitialSettings {
    /// The names of the sections.
    pub const SECTIONS: [&str; 4] = ["partitions", "resources", "connections", "health"];

    fn sections(&self) -> [(&'static str, &Values); 4] {
        let [partitions, resources, connections, health] = Self::SECTIONS;
        [
            (partitions, &self.partitions),
            (resources, &self.resources),
            (connections, &self.connections),
            (health, &self.health),
        ]
    }

    /// Returns a copy with the defaults of `OF_NEW_CLUSTERS` filled in where the file sets none.
    pub(crate) fn of_new_cluster(&self) -> Self {
        let mut all = self.clone();
        for setting in OF_NEW_CLUSTERS.into_iter().filter_map(known) {
            all.partitions.entry(setting.name.to_owned()).or_insert(setting.default);
        }
        all
    }

    /// Iterates over all values as (section, name, value).
    fn all(&self) -> impl Iterator<Item = (&'static str, &str, u64)> {
        self.sections().into_iter().flat_map(|(section, values)| {
            values.iter().map(move |(name, value)| (section, name.as_str(), *value))
        })
    }

    /// Returns a problem for each setting that is unknown, in the wrong section or out of range.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let problem = |(section, name, value): (&str, &str, u64)| {
            let rule = match known(name).filter(|_| section_of(name) == Some(section)) {
                Some(SettingDefinition { min, max, .. }) if (*min..=*max).contains(&value) => {
                    return None;
                }
                Some(SettingDefinition { min, max, .. }) => format!("from {min} to {max}"),
                None => match section_of(name).filter(|_| known(name).is_some()) {
                    Some(other) => format!("in section [{other}]"),
                    None => format!("a setting of this section: {}", names(section)),
                },
            };
            Some(Problem { field: format!("{section}.{name}"), rule, value: value.to_string() })
        };
        self.all().filter_map(problem).collect()
    }

    /// Builds the transaction that writes the values which are not the default at every feature level, or `None` if there
    /// are none. The transaction changes nothing if any of these settings already exists.
    pub(crate) fn command(&self) -> Option<Command> {
        self.command_for(|setting, value| setting.default != value || setting.has_former_default())
    }

    /// Builds the transaction that keeps the file's values in effect when `state` is raised to the feature level `to`, or
    /// `None` if that changes none. Earlier releases did not write a value that was their default.
    pub(crate) fn command_before_raise(&self, state: &State, to: Level) -> Option<Command> {
        self.command_for(|setting, value| {
            let is_set =
                Name::new(setting.name).is_ok_and(|name| state.get(&Key::setting(&name)).is_some());
            !is_set && setting.default_at(state.level()) == value && setting.default_at(to) != value
        })
    }

    fn command_for(&self, is_written: impl Fn(&SettingDefinition, u64) -> bool) -> Option<Command> {
        let given = self.all().filter_map(|(_, name, value)| {
            let definition = known(name).filter(|definition| is_written(definition, value))?;
            Some((Key::setting(&Name::new(definition.name).ok()?), value))
        });
        let given: Vec<_> = given.collect();
        let absent = |(key, _): &(Key, u64)| Precondition {
            target: KeyRange::Single(key.clone()),
            test: Test::Absent,
        };
        let put = |(key, value): &(Key, u64)| Operation::Put {
            key: key.clone(),
            record: Record::Setting(value.to_string().into()),
            return_previous: false,
        };
        (!given.is_empty()).then(|| {
            Command::Transaction(Transaction {
                preconditions: given.iter().map(absent).collect(),
                success: given.iter().map(put).collect(),
                ..Transaction::default()
            })
        })
    }

    /// Returns the settings whose effective value differs from the file's, as (name, file value,
    /// effective value).
    pub(crate) fn differing(&self, settings: &Settings) -> Vec<(String, u64, u64)> {
        let differs = |(_, name, value): (&str, &str, u64)| {
            let in_force = settings.get(&Name::new(name).ok()?)?;
            (in_force != value).then(|| (name.to_owned(), value, in_force))
        };
        self.all().filter_map(differs).collect()
    }
}

pub(super) fn known(name: &str) -> Option<&'static SettingDefinition> {
    definition(&Name::new(name).ok()?)
}

/// Lists the settings of a section for an error message.
fn names(section: &str) -> String {
    let of_section = SETTINGS.iter().map(|setting| setting.name);
    let of_section: Vec<_> = of_section.filter(|name| section_of(name) == Some(section)).collect();
    if of_section.is_empty() { "there is none".to_owned() } else { of_section.join(", ") }
}

/// Returns the command that writes the settings of a new cluster whose configuration sets none.
#[must_use]
pub fn default_settings_command() -> Option<Command> {
    InitialSettings::default().of_new_cluster().command()
}

#[cfg(test)]
mod tests {
    use quorate_core::{ClusterId, Identity, RestoreEpoch, Revision, Stamp, apply};

    use super::*;

    fn given(section: &str) -> InitialSettings {
        toml::from_str(section).unwrap()
    }

    fn rules(section: &str) -> Vec<String> {
        given(section).problems().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn every_setting_of_a_section_is_taken_with_its_default() {
        for setting in SETTINGS {
            if let Some(section) = section_of(setting.name) {
                let text = format!("[{section}]\n{} = {}", setting.name, setting.default);
                assert_eq!(rules(&text), [""; 0], "{text}");
            }
        }
    }

    #[test]
    fn what_is_wrong_is_named_with_its_section_its_field_and_the_rule() {
        assert_eq!(
            rules("[partitions]\nbalance_enabled = 2"),
            ["partitions.balance_enabled = 2: must be from 0 to 1"]
        );
        assert_eq!(
            rules("[health]\nbalance_enabled = 1"),
            ["health.balance_enabled = 1: must be in section [partitions]"]
        );
        let unknown = rules("[health]\nhealth_nonsense = 1").remove(0);
        let starts = "health.health_nonsense = 1: must be a setting of this section: alerts_max, ";
        assert!(unknown.starts_with(starts), "{unknown}");
        let other = rules("[partitions]\nvalue_bytes_max = 1").remove(0);
        assert!(other.contains("must be a setting of this section: balance_above_ppm"), "{other}");
    }

    #[test]
    fn a_new_cluster_splits_and_balances_promptly_unless_its_file_says_otherwise() {
        let begins_with = |section| {
            let mut state =
                State::new(Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(0) });
            if let Some(command) = given(section).of_new_cluster().command() {
                apply(&mut state, Stamp::at(1), &command).outcome.result.unwrap();
            }
            (state.settings().split_enabled, state.settings().balance_interval_ms, state.revision())
        };
        assert_eq!(begins_with(""), (1, 1_000, Revision(1)));
        let released = "[partitions]\nsplit_enabled = 0\nbalance_interval_ms = 10000";
        assert_eq!(begins_with(released), (0, 10_000, Revision(1)));
    }

    #[test]
    fn a_former_default_that_the_file_states_is_written_before_the_level_changes_it() {
        let mut state =
            State::new(Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(0) });
        let initial = given("[partitions]\nsplit_enabled = 0\nworkers_max = 7");
        assert_eq!(initial.command_before_raise(&state, Level::new(12)), None);

        let keep = initial.command_before_raise(&state, Level::NEWEST).unwrap();
        for command in [keep, Command::RaiseLevel { to: Level::NEWEST }] {
            apply(&mut state, Stamp::at(1), &command).outcome.result.unwrap();
        }
        assert_eq!(*state.settings(), Settings { split_enabled: 0, ..Settings::default() });
    }

    #[test]
    fn a_new_cluster_begins_with_what_is_given_and_then_the_log_rules() {
        let mut state =
            State::new(Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(0) });
        let initial = given(
            "[health]\nhealth_interval_ms = 700\n[partitions]\nworkers_max = 7\n\
                             balance_enabled = 1",
        );
        assert_eq!(initial.differing(state.settings()).len(), 2);
        let command = initial.command().unwrap();
        apply(&mut state, Stamp::at(1), &command).outcome.result.unwrap();
        assert_eq!(state.revision(), Revision(1));
        let settings = state.settings();
        assert_eq!((settings.health_interval_ms, settings.workers_max), (700, 7));
        assert_eq!(state.len(), 2, "a default is not written");
        assert_eq!(initial.differing(settings), []);
        let other = given("[partitions]\nworkers_max = 9");
        assert_eq!(other.differing(settings), [("workers_max".to_owned(), 9, 7)]);
        apply(&mut state, Stamp::at(1), &other.command().unwrap()).outcome.result.unwrap();
        assert_eq!((state.settings().workers_max, state.revision()), (7, Revision(1)));
        assert_eq!(given("[partitions]\nbalance_enabled = 1").command(), None);
    }
}
