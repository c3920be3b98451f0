//! Rows that show settings.
//!
//! The names of the JSON fields are an interface: fields are added, never renamed.

use quorate_core::{Level, cluster::setting::SettingDefinition};
use serde::Serialize;

use super::{Row, Table};

/// A setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct SettingRow {
    /// Its name.
    pub(crate) name: &'static str,
    /// The effective value.
    pub(crate) value: u64,
    /// The value that applies when it is not set.
    pub(crate) default: u64,
    /// The smallest value allowed.
    pub(crate) min: u64,
    /// The largest value allowed.
    pub(crate) max: u64,
    /// Whether it was set explicitly.
    pub(crate) set: bool,
    /// What it does.
    pub(crate) description: &'static str,
}

impl SettingRow {
    /// Builds the row of a setting of a cluster at `level`. `stored` is `None` if it is not set.
    pub(crate) fn new(setting: &SettingDefinition, stored: Option<u64>, level: Level) -> Self {
        let default = setting.default_at(level);
        Self {
            name: setting.name,
            value: stored.unwrap_or(default),
            default,
            min: setting.min,
            max: setting.max,
            set: stored.is_some(),
            description: setting.description,
        }
    }
}

impl Row for SettingRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("NAME", |row| row.name);
        table.right("VALUE", |row| row.value);
        table.right("DEFAULT", |row| row.default);
        table.right("MIN", |row| row.min);
        table.right("MAX", |row| row.max);
        table.prose("DESCRIPTION", |row| row.description);
        table.optional(&["MAX", "MIN"]);
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::cluster::setting::SETTINGS;

    use super::*;
    use crate::output::table::cells;

    #[test]
    fn a_setting_has_exactly_the_fields_of_the_interface() {
        let maintenance = SETTINGS.iter().find(|setting| setting.name == "maintenance").unwrap();
        let json =
            serde_json::to_string(&SettingRow::new(maintenance, Some(1), Level::NEWEST)).unwrap();
        assert!(
            json.starts_with(
                r#"{"name":"maintenance","value":1,"default":0,"min":0,"max":1,"set":true,"description":""#
            ),
            "{json}"
        );
        assert_eq!(cells(&SettingRow::new(maintenance, None, Level::NEWEST))[1], "0");
    }
}
