//! The layout rules of the project, checked by machine rather than by reviewers.
//!
//! Owns what ARCHITECTURE.md and the style rules promise about the shape of the sources: which
//! crate may depend on which, and which module of the coordinator on which, how every file begins, that the
//! gRPC interface is commented and that a dependency says why it is there. One test per rule; each
//! prints every violation at once. Must not know what any of the crates does.

mod dependencies;
mod edges;
mod interface;
mod manifests;
mod modules;
mod settings;
mod sources;

use std::path::{Path, PathBuf};

/// The root of the repository.
fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().expect("the tests package is one level below the root").to_path_buf()
}

/// Fails with every violation, one a line.
fn report(rule: &str, violations: &[String]) {
    assert!(
        violations.is_empty(),
        "{rule}: {} violation(s)\n  {}\n",
        violations.len(),
        violations.join("\n  ")
    );
}

#[test]
fn crates_depend_only_along_the_edges_of_the_architecture() {
    report("allowed crate edges", &edges::violations(&root()));
}

#[test]
fn the_modules_of_the_coordinator_use_each_other_in_one_direction() {
    report("order of modules", &modules::violations(&root()));
}

#[test]
fn the_settings_that_plans_read_are_listed() {
    report("PLACEMENT_SETTINGS", &settings::violations(&root()));
}

#[test]
fn crates_have_telling_names() {
    report("no catch-all crates", &manifests::catch_all_crates(&root()));
}

#[test]
#[ignore = "slow"]
fn sources_are_documented_and_finished() {
    report("sources", &sources::violations(&root()));
}

#[test]
fn the_grpc_interface_is_commented() {
    report("proto comments", &interface::violations(&root()));
}

#[test]
fn dependencies_say_why_they_are_there() {
    report("workspace dependencies", &manifests::unexplained_dependencies(&root()));
}

#[test]
fn dependencies_are_used() {
    report("dependencies", &dependencies::violations(&root()));
}

#[test]
fn tests_reuse_the_build_of_the_command() {
    report("features", &dependencies::features_of_tests(&root()));
}

#[test]
fn crates_inherit_versions_and_lints() {
    report("member manifests", &manifests::members(&root()));
}

#[test]
fn planted_faults_are_in_no_build_that_is_not_asked_for_them() {
    report("the feature `mutations`", &manifests::planted_faults(&root()));
}
