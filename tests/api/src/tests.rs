//! The whole check, on two small crates that the installed rustdoc documents.

use std::{fs, process::Command};

use crate::snapshot;

const CORE: &str = "
    #[derive(Clone)] pub struct Open { pub a: u8 }
    impl Open { pub fn shown(&self, _: Unexported) {} #[doc(hidden)] pub fn hidden(&self) {} }
    pub struct Unexported;
    pub enum Event { Put(u8), Tick, Tock }";
const NODE: &str =
    "pub use quorate_core::{Event, Open}; #[doc(hidden)] pub mod internal { pub struct Tool; }";

fn list(core: &str, node: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("quorate_core.rs"), core).unwrap();
    fs::write(dir.path().join("quorate_node.rs"), node).unwrap();
    let script = "rustc --edition 2024 --crate-type lib --emit metadata -Awarnings quorate_core.rs
        json='rustdoc --edition 2024 -Zunstable-options --output-format json -o .'
        $json quorate_core.rs
        $json quorate_node.rs --extern quorate_core=libquorate_core.rmeta";
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).env("RUSTC_BOOTSTRAP", "1").current_dir(&dir);
    assert!(shell.status().unwrap().success());
    let files =
        ["core", "node"].map(|name| format!("{}/quorate_{name}.json", dir.path().display()));
    snapshot::list(&files).unwrap().into_values().collect()
}

#[test]
fn only_exported_items_are_listed_under_their_public_paths() {
    let api = list(CORE, NODE);
    let expected = [
        "impl Send + Sync + Unpin for quorate_node::Event",
        "pub enum quorate_node::Event { Tick, Tock }",
        "pub quorate_node::Event::Put(u8)",
        "impl Clone + Send + Sync + Unpin for quorate_node::Open",
        "pub fn quorate_node::Open::shown(&self, internal::Unexported)",
        "pub quorate_node::Open::a: u8",
        "pub struct quorate_node::Open",
    ];
    assert_eq!(Vec::from_iter(api.lines()), expected);
}

#[test]
fn moving_a_definition_does_not_change_the_list() {
    let moved = format!("mod moved {{ {CORE} }} pub use moved::*;");
    assert_eq!(list(&moved, NODE), list(CORE, NODE));
}
