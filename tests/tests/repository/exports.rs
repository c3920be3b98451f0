//! A program that depends only on `quorate` can name every type in its signatures.
//!
//! Reads the snapshot of the API, which `tests/api/run` keeps current.

use std::{collections::BTreeSet, fs, path::Path};

/// Paths of what no client is ever given or asked for.
const NOT_FOR_CLIENTS: [&str; 6] = [
    // Unreleased and private items, such as the values of internal record kinds.
    "::internal::",
    "::_::",
    // The wire format of calls.
    "quorate_proto::v1::",
    // A coordinator's own state, and its cache of responses.
    "quorate_core::State::",
    "quorate_core::KeptReply::",
    "quorate_core::Window::",
];

/// Returns the paths of this project's items in a line, without their members.
fn items(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|it: char| !it.is_alphanumeric() && !"_:".contains(it));
    words.filter(|it| it.starts_with("quorate")).map(|word| {
        let name = word.find(char::is_uppercase).unwrap_or(word.len());
        word[name..].find(':').map_or(word, |length| &word[..name + length])
    })
}

fn is_for_clients(item: &str) -> bool {
    let path = format!("{item}::");
    !NOT_FOR_CLIENTS.iter().any(|it| path.contains(it))
}

/// Returns the types that `quorate` does not export, although one of its items mentions them.
fn unexported(api: &str) -> BTreeSet<&str> {
    let uses =
        api.lines().filter_map(|it| it.strip_prefix("pub use ")?.split_once(" as quorate::"));
    let reexported: BTreeSet<_> = uses.map(|(item, _)| item).collect();
    let is_exported = |item: &str| item.starts_with("quorate::") || reexported.contains(item);

    let mut missing = BTreeSet::new();
    for line in api.lines().filter(|it| it.contains("pub ") && !it.contains("pub use ")) {
        let mut items = items(line);
        if items.next().is_some_and(|owner| is_exported(owner) && is_for_clients(owner)) {
            missing.extend(items.filter(|it| !is_exported(it) && is_for_clients(it)));
        }
    }
    missing
}

#[test]
fn quorate_exports_every_type_in_its_signatures() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("api/current");
    let files = fs::read_dir(folder).unwrap();
    let api: String = files.map(|it| fs::read_to_string(it.unwrap().path()).unwrap()).collect();
    let missing = unexported(&api);
    assert!(missing.is_empty(), "export these, and run tests/api/run --update: {missing:#?}");

    let without_epoch = api.replace("pub use quorate_core::Epoch as quorate::", "");
    assert_eq!(unexported(&without_epoch), BTreeSet::from(["quorate_core::Epoch"]));
}
