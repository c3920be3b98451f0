//! The whole check, on two small crates that the installed rustdoc documents.

use std::{fs, process::Command};

use crate::{compare, snapshot};

const CORE: &str = "
    #[derive(Clone)] pub struct Open { pub a: u8 }
    pub struct Closed { hidden: u8 }
    mod private { pub struct Token; } pub fn token(_: private::Token) {}
    pub struct Id(pub u8);
    pub enum Event { Put { key: u8 }, Tick, }
    pub trait Check { fn run(&self); }
    pub fn apply(it: Open) -> u8 { 0 }";
const NODE: &str = "pub use quorate_core as core; pub fn start(_: quorate_core::Closed) {}";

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
fn breaking_changes_are_reported() {
    let released = [list(CORE, NODE)];
    for (from, to, expected) in [
        ("pub a: u8", "pub a: u8, pub b: u8", "literal struct quorate_core::Open"),
        ("pub a: u8", "pub a: u8, b: u8", "literal struct quorate_core::Open"),
        ("pub struct Open", "#[non_exhaustive] pub struct Open", "literal struct"),
        ("key: u8", "key: u8, value: u8", "literal variant quorate_core::Event::Put"),
        ("Tick,", "Tick { at: u8 },", "quorate_core::Event::Tick"),
        ("-> u8", "-> u16", "pub fn quorate_core::apply"),
        ("#[derive(Clone)]", "", "impl Clone for quorate_core::Open"),
        ("hidden: u8", "hidden: std::rc::Rc<u8>", "impl Send for quorate_core::Closed"),
        ("fn run(&self);", "fn run(&self); fn more();", "required quorate_core::Check"),
        ("pub struct Id", "pub type Id = Key; pub struct Key", "pub struct quorate_core::Id"),
        ("pub enum", "pub struct New { pub a: u8 } pub enum", "new struct needs"),
        ("pub use quorate_core as core;", "pub mod core {}", "quorate_node::core::Open"),
    ] {
        let current = list(&CORE.replace(from, to), &NODE.replace(from, to));
        let found = compare::violations(&current, &released);
        assert!(found.iter().any(|line| line.contains(expected)), "{to}: {found:#?}");
    }
}

#[test]
fn moves_aliased_renames_and_additions_are_compatible() {
    let moved = CORE.replace("Closed", "Sealed").replace("pub fn apply(it", "pub const fn apply(x");
    let moved = moved.replace("{ hidden: u8 }", "(u8);");
    let moved = moved.replace("pub enum", "#[non_exhaustive] pub enum");
    let core = format!(
        "mod moved {{ {} }} pub use moved::*;
        mod compat {{ pub type Closed = crate::Sealed; }} pub use compat::Closed;
        #[non_exhaustive] pub struct New {{ pub a: u8 }}",
        moved.replace("Tick,", "Tick, Tock").replace("fn run", "fn more() {} fn run")
    );
    let node = "mod compat {
            pub mod core { pub use quorate_core::{Check, Closed, Event, Id, Open, apply, token}; }
        }
        pub use compat::core;
        pub fn start(_: core::Closed) {}";
    assert_eq!(compare::violations(&list(&core, node), &[list(CORE, NODE)]), [].into());
}
