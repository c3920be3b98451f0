//! What the project takes from others: only crates that are used, from crates.io, under licences that it may be given
//! away with, and none of those that it does without on purpose.

use std::{fs, path::Path};

use cargo_metadata::{DependencyKind, MetadataCommand, Package};

/// MPL-2.0: imbl and its parts, which are used unchanged; the licence asks for no more than that.
/// CDLA-Permissive-2.0: webpki-roots, which only an unused feature of async-nats names.
const LICENCES: &[&str] = &[
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "CDLA-Permissive-2.0",
    "ISC",
    "MIT",
    "MPL-2.0+",
    "Unicode-3.0",
    "Zlib",
];

/// Crates that must not come in through others either, and why.
const BANNED: &[(&str, &str)] = &[
    ("openssl-sys", "no C library for TLS"),
    ("protoc-bin-vendored", "protox compiles the .proto files, no protoc is needed"),
    ("prost-wkt", "serde shapes are written by hand where they are an interface"),
];

/// Dependencies that only generated code names.
const GENERATED: &[(&str, &str)] = &[
    ("quorate-proto", "tonic-prost"),
    ("quorate-compare-etcd", "prost"),
    ("quorate-compare-etcd", "tonic-prost"),
];

const CRATES_IO: &str = "registry+https://github.com/rust-lang/crates.io-index";

pub(crate) fn violations(root: &Path) -> Vec<String> {
    let target = ["--filter-platform", "x86_64-unknown-linux-gnu"].map(str::to_owned);
    let metadata = MetadataCommand::new()
        .manifest_path(root.join("Cargo.toml"))
        .other_options(target)
        .exec()
        .expect("cargo metadata reads all packages");
    let mut found: Vec<String> = metadata.packages.iter().flat_map(foreign).collect();
    found.extend(metadata.workspace_packages().into_iter().flat_map(own));
    found
}

/// What is wrong with a package, if it is somebody else's.
fn foreign(package: &Package) -> Vec<String> {
    let Some(source) = &package.source else { return Vec::new() };
    let (name, mut found) = (&package.name, Vec::new());
    if source.repr != CRATES_IO {
        found.push(format!("{name}: comes from {source}"));
    }
    if let Some((_, why)) = BANNED.iter().find(|(banned, _)| name.as_str() == *banned) {
        found.push(format!("{name}: {why}"));
    }
    let licence = package.license.as_deref().unwrap_or_default();
    if !allows(licence) {
        found.push(format!("{name}: the licence {licence:?} is not among those that are allowed"));
    }
    found
}

/// Whether one of the licences that an SPDX expression leaves to choose from is allowed. AND binds stronger than OR.
fn allows(expression: &str) -> bool {
    let expression = expression.replace('/', " OR ");
    // The innermost parentheses first: what they come to takes their place.
    if let Some((before, inner)) = expression.rsplit_once('(')
        && let Some((inner, after)) = inner.split_once(')')
    {
        let known = if allows(inner) { LICENCES[0] } else { "none" };
        return allows(&format!("{before}{known}{after}"));
    }
    let allowed = |licence: &str| LICENCES.contains(&licence.trim());
    expression.split(" OR ").any(|all| all.split(" AND ").all(allowed))
}

/// Dependencies of a member that its sources do not name, or that may be of any version.
fn own(package: &Package) -> Vec<String> {
    let folder = package.manifest_path.parent().expect("a manifest lies in a folder");
    let (name, mut found) = (&package.name, Vec::new());
    for dependency in &package.dependencies {
        let generated = GENERATED.contains(&(name.as_str(), dependency.name.as_str()));
        let places: &[&str] = match dependency.kind {
            DependencyKind::Normal => &["src"],
            DependencyKind::Build => &["build.rs"],
            _ => &["src", "tests", "benches", "examples"],
        };
        let imported = dependency.rename.as_ref().unwrap_or(&dependency.name);
        let path = format!("{}::", imported.replace('-', "_"));
        let used = || places.iter().any(|place| mentions(folder.join(place).as_std_path(), &path));
        // The source of a binary may be outside its package.
        let mut binaries = package.targets.iter().filter(|target| target.is_bin());
        if !generated && !used() && !binaries.any(|it| mentions(it.src_path.as_std_path(), &path)) {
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
fn a_licence_is_allowed_if_one_may_choose_it() {
    for allowed in ["MIT", "MIT/Apache-2.0", "GPL-3.0 OR Zlib", "(MIT OR GPL-3.0) AND Unicode-3.0"]
    {
        assert!(allows(allowed), "{allowed}");
    }
    for refused in ["", "GPL-3.0", "MIT AND GPL-3.0", "(GPL-2.0 OR GPL-3.0) AND MIT"] {
        assert!(!allows(refused), "{refused}");
    }
}

#[test]
fn a_path_is_no_part_of_a_longer_word() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/layout/dependencies.rs");
    let end = ["meta", "data::"].concat();
    assert!(mentions(&source, &format!("cargo_{end}")) && !mentions(&source, &end));
}
