//! `[health.actions]`: the recovery actions of alerts, by the name of their check.

use std::{collections::BTreeMap, fmt};

use quorate_core::Name;
use serde::Deserialize;

use super::validate::Check;

/// The action of each check that has one.
pub type RecoveryActions = BTreeMap<Name, RecoveryAction>;

/// What a coordinator does when it raises an alert.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RecoveryAction {
    /// Evicts the alert's worker, or the owner of its partition.
    Evict,
    /// Cordons the alert's worker, or the owner of its partition.
    Cordon,
    /// Retries the alert's connection.
    Retry,
    /// Runs this program with these arguments.
    Command(Vec<String>),
}

impl fmt::Display for RecoveryAction {
    /// Omits a command's arguments, which may hold secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Evict => "evict",
            Self::Cordon => "cordon",
            Self::Retry => "retry",
            Self::Command(_) => "command",
        })
    }
}

pub(super) fn validate(actions: &RecoveryActions, check: &mut Check) {
    for (name, action) in actions {
        let is_empty = matches!(action, RecoveryAction::Command(it) if it.first().is_none_or(String::is_empty));
        check.require(
            !is_empty,
            format!("health.actions.{name}.command"),
            "a program and its arguments",
            "[]",
        );
    }
}
