//! A program can name every type in the signatures of the public API.
//!
//! Reads the snapshot of the API, which `tests/api/run` keeps current. A type that is not exported is `internal::NAME` there.

use std::{fs, path::Path};

/// The items that may mention internal types, since no program is given one or asked for one.
const EXCEPTIONS: [&str; 4] = [
    // The wire format of calls. The request in an RPC's type is hidden, but the snapshot prints all fields of a tuple.
    "pub struct quorate::calls::",
    "quorate::store::Header::of(",
    // The kinds of records that are hidden from clients.
    "quorate::store::Record::",
    // A health check reads records. The state's other methods serve the coordinator.
    "quorate_node::core::State::",
];

#[test]
fn every_type_in_a_public_signature_is_exported() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("api/current");
    let files = fs::read_dir(folder).unwrap();
    let api: String = files.map(|it| fs::read_to_string(it.unwrap().path()).unwrap()).collect();

    let (excused, missing): (Vec<_>, Vec<_>) = api
        .lines()
        .filter(|line| line.contains("internal::"))
        .partition(|line| EXCEPTIONS.iter().any(|item| line.contains(item)));
    assert!(missing.is_empty(), "export these types, and run tests/api/run --update: {missing:#?}");
    for item in EXCEPTIONS {
        assert!(excused.iter().any(|line| line.contains(item)), "{item} needs no exception");
    }
}
