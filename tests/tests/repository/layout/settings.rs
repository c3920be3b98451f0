//! The list of the settings that plans depend on agrees with the code that plans.
//!
//! The leader plans again only after a setting on that list has changed.

use std::{collections::BTreeSet, fs, path::Path};

use quorate_core::SETTINGS;
use quorate_plan::internal::PLACEMENT_SETTINGS;

/// The code of views, holds and plans.
const PLANNERS: &[&str] = &[
    "crates/store/plan/src/cluster/balancing",
    "crates/store/plan/src/cluster/holds",
    "crates/store/plan/src/cluster/moves",
    "crates/store/plan/src/cluster/placement",
    "crates/store/plan/src/cluster/policy.rs",
    "crates/store/plan/src/cluster/view",
    "crates/store/control/src/controller/balancer",
    "crates/store/control/src/controller/scheduler",
    "crates/store/core/src/registry/policy",
    "crates/store/core/src/registry/room.rs",
];

pub(super) fn violations(root: &Path) -> Vec<String> {
    let mut text = String::new();
    for path in PLANNERS {
        read_sources(&root.join(path), &mut text);
    }
    let text: String = text.split_whitespace().collect();

    let is_read = |name: &&str| {
        text.contains(&format!("settings.{name}")) || text.contains(&format!("settings().{name}"))
    };
    let read: BTreeSet<&str> =
        SETTINGS.iter().map(|setting| setting.name).filter(is_read).collect();
    let listed = BTreeSet::from(PLACEMENT_SETTINGS);

    let missing = read.difference(&listed).map(|name| format!("{name} is read, and not listed"));
    let unused = listed.difference(&read).map(|name| format!("{name} is listed, and not read"));
    missing.chain(unused).collect()
}

fn read_sources(path: &Path, text: &mut String) {
    if path.is_file() {
        text.push_str(&fs::read_to_string(path).unwrap());
        return;
    }
    for entry in fs::read_dir(path).unwrap() {
        read_sources(&entry.unwrap().path(), text);
    }
}
