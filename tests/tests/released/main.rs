//! What is released stays: whatever was used, called, typed or stored with commit 380bb4d works.
//!
//! Each module compares one kind of thing with what `tests/data/released` has of that commit, and a
//! failure names what broke and what to do about it. `api` and `program` are compiled against the
//! libraries: there the compiler says what is missing. How the data is made again, for
//! another release, is in `record`.

mod answers;
mod exceptions;
mod flags;
mod interface;
mod member;
mod metrics;
#[expect(deprecated, reason = "written before anything was")]
mod program;
mod record;
mod settings;
mod store;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The root of the repository.
fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().expect("the tests package is one level below the root").to_path_buf()
}

/// What is kept of the release.
fn data_dir() -> PathBuf {
    root().join("tests/data/released")
}

/// A list of the release, `NAME = WHAT` a line.
fn released(list: &str) -> BTreeMap<String, String> {
    let text = fs::read_to_string(data_dir().join(list)).expect("a list of the release");
    let items = text.lines().map(|line| {
        let (name, what) = line.split_once(" = ").unwrap_or_else(|| panic!("{list}: {line}"));
        (name.to_owned(), what.to_owned())
    });
    items.collect()
}
