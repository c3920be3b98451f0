//! The compatibility rules, applied to snapshots. Pure.
//!
//! Every released line must still be there, after its paths are resolved as a user's compiler would
//! resolve them today. That is conservative: a signature that became more general counts as changed.

use std::collections::BTreeSet;

use crate::{
    paths::{self, Aliases},
    snapshot::simple_impl,
};

/// What breaks a release, and new structs that could never gain a field.
pub(crate) fn violations(current: &str, releases: &[String]) -> BTreeSet<String> {
    let aliases: Aliases = current
        .lines()
        .filter_map(reexport)
        .map(|(item, path)| (path.into(), item.into()))
        .collect();
    let resolve = |line: &str| paths::resolve(line, &aliases);
    let current = facts(current);
    let released = facts(&releases.join("\n"));
    let mut found = BTreeSet::new();
    for line in &released {
        match reexport(line) {
            Some((item, path)) if resolve(item) != resolve(path) => {
                found.insert(format!("released path no longer names {item}: {path}"));
            }
            None if !current.contains(&resolve(line)) => {
                found.insert(format!("released, but removed or changed: {line}"));
            }
            _ => {}
        }
    }
    let frozen: BTreeSet<_> =
        released.iter().filter_map(|line| literal(line)).map(resolve).collect();
    // A release leaves out the modules named `internal`, so their structs are never frozen.
    let is_new = |name: &&str| !frozen.contains(*name) && !name.contains("::internal::");
    for name in current.iter().filter_map(|line| literal(line)).filter(is_new) {
        found.insert(format!("new struct needs a private field or #[non_exhaustive]: {name}"));
    }
    found
}

fn reexport(line: &str) -> Option<(&str, &str)> {
    line.strip_prefix("pub use ")?.split_once(" as ")
}

fn literal(line: &str) -> Option<&str> {
    paths::first_item(line.strip_prefix("literal struct ")?)
}

/// Splits a snapshot into statements that can be compared one by one.
fn facts(snapshot: &str) -> BTreeSet<String> {
    let mut facts = BTreeSet::new();
    for line in snapshot.lines().filter(|line| !line.is_empty()) {
        if let Some((traits, target)) = simple_impl(line) {
            facts.extend(traits.split(" + ").map(|name| format!("impl {name} for {target}")));
        } else if line.contains("pub enum ") || line.contains("pub struct ") {
            // Enums may grow (docs/reference/guarantees.md), and `literal` lines cover structs.
            let line = line.replace("#[non_exhaustive] ", "");
            let private_tuple =
                line.split_once("(_").filter(|(_, fields)| !fields.contains("pub "));
            facts.insert(private_tuple.map_or(&*line, |(name, _)| name).to_owned());
        } else {
            facts.extend([line.replace("pub const fn", "pub fn"), line.to_owned()]);
        }
    }
    facts
}
