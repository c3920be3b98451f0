//! The dependencies of the workspace's crates are used, and have versions. Licences, sources and banned crates are
//! checked by cargo-deny (`.ci/deny.toml`).

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use cargo_metadata::{DependencyKind, MetadataCommand, Package};

/// Dependencies that only generated code names.
const GENERATED: &[(&str, &str)] = &[("quorate-etcd-api", "tonic-prost")];

/// Dependencies that only enable features: see [`features_of_tests`].
const FEATURES: &[(&str, &str)] = &[
    ("quorate-tests", "cargo_metadata"),
    ("quorate-tests", "protox"),
    ("quorate-tests", "regex"),
    ("quorate-tests", "rustls"),
    ("quorate-tests", "zerocopy"),
];

pub(crate) fn violations(root: &Path) -> Vec<String> {
    let metadata = MetadataCommand::new()
        .manifest_path(root.join("Cargo.toml"))
        .no_deps()
        .exec()
        .expect("cargo metadata reads the workspace");
    metadata.workspace_packages().into_iter().flat_map(own).collect()
}

/// The crates of the `quorate` command that get more features from development dependencies. Cargo would
/// build each of them again for the tests, with all that depends on it.
pub(crate) fn features_of_tests(root: &Path) -> Vec<String> {
    let tree = |selection: &[&str], format: &str| -> BTreeSet<String> {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.current_dir(root).args(["tree", "--locked", "--prefix", "none", "--format", format]);
        let output = cargo.args(selection).output().expect("cargo runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let lines = String::from_utf8_lossy(&output.stdout);
        lines.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    };
    let command = tree(&["--package", "quorate-cli", "--edges", "normal,no-proc-macro"], "{p}");
    let [plain, tested] = ["normal,no-proc-macro", "normal,dev,no-proc-macro"]
        .map(|edges| tree(&["--workspace", "--edges", edges], "{p}|{f}"));
    let is_in_command =
        |line: &&String| line.split('|').next().is_some_and(|it| command.contains(it));
    let changed = tested.difference(&plain).filter(is_in_command);
    changed.map(|line| format!("{line}: enable these features in tests/Cargo.toml")).collect()
}

/// Dependencies of a member that its sources do not name, or that may be of any version.
fn own(package: &Package) -> Vec<String> {
    let folder = package.manifest_path.parent().expect("a manifest lies in a folder");
    let (name, mut found) = (&package.name, Vec::new());
    for dependency in &package.dependencies {
        let edge = (name.as_str(), dependency.name.as_str());
        let exempt = GENERATED.contains(&edge) || FEATURES.contains(&edge);
        let places: &[&str] = match dependency.kind {
            DependencyKind::Normal => &["src"],
            DependencyKind::Build => &["build.rs", "build"],
            _ => &["src", "tests", "benches", "examples"],
        };
        let imported = dependency.rename.as_ref().unwrap_or(&dependency.name);
        let path = format!("{}::", imported.replace('-', "_"));
        let used = || places.iter().any(|place| mentions(folder.join(place).as_std_path(), &path));
        // The source of a binary may be outside its package.
        let mut binaries = package.targets.iter().filter(|target| target.is_bin());
        if !exempt && !used() && !binaries.any(|it| mentions(it.src_path.as_std_path(), &path)) {
            found.push(format!("{name}: nothing in {places:?} uses {}", dependency.name));
        }
        if dependency.path.is_none() && dependency.req.comparators.is_empty() {
            found.push(format!("{name}: {} may be of any version", dependency.name));
        }
    }
    found
}

/// Whether a source, or one in a folder, has a path that begins like this.
fn mentions(place: &Path, path: &str) -> bool {
    if let Ok(entries) = fs::read_dir(place) {
        return entries.flatten().any(|entry| mentions(&entry.path(), path));
    }
    let text = fs::read_to_string(place).unwrap_or_default();
    let of_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    text.match_indices(path).any(|(at, _)| !text[..at].ends_with(of_word))
}

#[test]
fn a_path_is_no_part_of_a_longer_word() {
    let source =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/repository/layout/dependencies.rs");
    let end = ["meta", "data::"].concat();
    assert!(mentions(&source, &format!("cargo_{end}")) && !mentions(&source, &end));
}
