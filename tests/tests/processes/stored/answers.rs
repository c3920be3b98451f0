//! Commands with what the released binary answered, and whether the binary of today says the same.
//!
//! ```text
//! $ kv get greeting            what is typed
//! {"key":"greeting", ...}      each JSON object that was shown
//! exit 0                       the exit code
//! ```
//!
//! Every released field must be there; new ones are fine. What is only text, as in tables and help,
//! is not compared.

use std::fmt::Write as _;

use anyhow::{Context as _, Result, ensure};
use quorate_core::{Level, SETTINGS};
use serde_json::Value;

use crate::stored::{conversion::Sets, member::Member, migration::Migration};

/// Fields that differ from run to run, or are sentences: these keep their type.
const VARIABLE: &[&str] = &[
    "applied_index",
    "boot_ms",
    "bytes",
    "data_dirs",
    "description",
    "endpoint",
    "file",
    "last_log_index",
    "last_log_term",
    "left_ms",
    "level_known",
    "message",
    "pid",
    "taken_at",
    "taken_ms",
    "term",
    "text",
    "version",
];

/// How much of a value must be the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Compare {
    Values,
    /// Only fields and their types, for those in [`VARIABLE`].
    Types,
}

/// Types the commands of a list, and fails with every response that differs from the recorded one.
pub(crate) fn compare(member: &Member, list: &str) -> Result<()> {
    // Only a running member is asked for its status, and only its data has been upgraded.
    let is_running = commands(list).any(|line| line == "status");
    let migration = if is_running { Migration::of(member)? } else { None };
    compare_except(member, list, migration.as_ref(), &[])
}

/// Like [`compare`], without the commands that begin with one of `skipped`.
pub(crate) fn compare_except(
    member: &Member,
    list: &str,
    migration: Option<&Migration>,
    skipped: &[&str],
) -> Result<()> {
    let sets = Sets::recorded_in(list);
    let mut differences = Vec::new();
    for block in format!("\n{list}").split("\n$ ").skip(1) {
        let (line, answer) = block.split_once('\n').context("a command has an answer")?;
        if skipped.iter().any(|start| line.starts_with(start)) || sets.is_refused(line) {
            continue;
        }
        let (shown, code) = answer.rsplit_once("exit ").context("an answer ends with its code")?;
        let code = code.trim();
        let today = member.run(line)?;
        if today.code.to_string() != code {
            differences.push(format!("{line}: expected exit code {code}: {today:?}"));
            continue;
        }

        let mut today = objects(&today.stdout);
        let mut shown = objects(shown);
        sets.hide_form(line, &mut shown);
        sets.hide_form(line, &mut today);
        if let Some(migration) = migration {
            migration.undo(&mut today, &shown);
            if migration.has_conversion {
                sets.hide_conversion(&mut shown);
                sets.hide_conversion(&mut today);
            }
        }
        if line == "settings list" {
            // Later releases add settings.
            today.retain(|now| shown.iter().any(|was| was["name"] == now["name"]));
            today.iter_mut().for_each(undo_new_default);
        } else if line == "worker list" {
            // Releases up to 0.6.0 showed two other figures as a worker's load. `watch` compares the stored reports.
            for worker in shown.iter_mut().filter_map(Value::as_object_mut) {
                worker.retain(|field, _| !field.ends_with("load_ppm"));
            }
        } else if line.starts_with("snapshot restore") {
            // Releases up to 0.6.0 let locks ignore a TTL above 60 s. In their backups, a worker has the longest one.
            for restored in shown.iter_mut().filter(|it| it.get("lock_wait_ms").is_some()) {
                restored["lock_wait_ms"] = restored["partition_wait_ms"].clone();
            }
        } else if line == "status" {
            // These change when the feature level is raised. `store::compare_state` checks them.
            for (status, was) in today.iter_mut().zip(&shown) {
                for field in ["level", "state_hash"] {
                    if status.get(field).is_some_and(|is| same_type(&was[field], is)) {
                        status[field] = was[field].clone();
                    }
                }
            }
        }
        if let Some(found) = difference(&shown.into(), &today.into(), Compare::Values) {
            differences.push(format!("{line}: {found}"));
        }
    }
    ensure!(differences.is_empty(), "the stored data differs:\n  {}", differences.join("\n  "));
    Ok(())
}

/// Shows a setting as it was before its default changed with the feature level. A value that was set is still compared.
fn undo_new_default(row: &mut Value) {
    let Some(setting) = SETTINGS.iter().find(|setting| row["name"] == setting.name) else { return };
    let former = setting.default_at(Level::SERVED_MIN);
    if row["default"] == setting.default {
        row["default"] = former.into();
    }
    if row["set"] == false && row["value"] == setting.default {
        row["value"] = former.into();
    }
}

/// Types the commands of a list and writes the list with the answers of now.
pub(crate) fn record(member: &Member, list: &str) -> Result<String> {
    let mut text = String::new();
    for line in commands(list) {
        let ran = member.run(line)?;
        writeln!(text, "$ {line}")?;
        for object in objects(&ran.stdout) {
            writeln!(text, "{object}")?;
        }
        writeln!(text, "exit {}", ran.code)?;
    }
    Ok(text)
}

/// The commands of a list, without their responses.
pub(crate) fn commands(list: &str) -> impl Iterator<Item = &str> {
    list.lines().filter_map(|line| line.strip_prefix("$ "))
}

fn objects(text: &str) -> Vec<Value> {
    let lines = text.lines().filter(|line| line.starts_with('{'));
    lines.filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Where something of what `was` is missing or different in what `is`; None: nowhere.
fn difference(was: &Value, is: &Value, compare: Compare) -> Option<String> {
    match (was, is) {
        (Value::Object(was), Value::Object(is)) => was.iter().find_map(|(name, was)| {
            let Some(is) = is.get(name) else { return Some(format!(".{name} is gone")) };
            let variable = VARIABLE.contains(&name.as_str());
            let compare = if variable { Compare::Types } else { compare };
            difference(was, is, compare).map(|found| format!(".{name}{found}"))
        }),
        (Value::Array(was), Value::Array(is)) => {
            let comparable = match compare {
                Compare::Values => was.len() == is.len(),
                Compare::Types => was.is_empty() || !is.is_empty(),
            };
            if !comparable {
                return Some(format!(" has {} elements, had {}", is.len(), was.len()));
            }
            let pairs = was.iter().zip(is).enumerate();
            pairs.into_iter().find_map(|(at, (was, is))| {
                difference(was, is, compare).map(|found| format!("[{at}]{found}"))
            })
        }
        _ if compare == Compare::Types && same_type(was, is) => None,
        _ if was == is => None,
        _ => Some(format!(" is {is}, was {was}")),
    }
}

fn same_type(was: &Value, is: &Value) -> bool {
    was.is_null() || is.is_null() || std::mem::discriminant(was) == std::mem::discriminant(is)
}

#[test]
#[ignore = "slow"]
fn a_new_field_is_no_difference_and_a_missing_one_is() {
    let [was, more, less] =
        [r#"{"a":[{"b":1}]}"#, r#"{"a":[{"b":1,"c":2}],"d":3}"#, r#"{"a":[{"c":1}]}"#]
            .map(|text| serde_json::from_str::<Value>(text).unwrap());
    assert_eq!(difference(&was, &more, Compare::Values), None);
    assert_eq!(difference(&was, &less, Compare::Types).unwrap(), ".a[0].b is gone");
}
