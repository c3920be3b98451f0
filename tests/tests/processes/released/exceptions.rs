//! What was broken on purpose, and how a test tells what was broken by mistake.
//!
//! The exceptions to the promise that what is released stays are in docs/reference/guarantees.md alone, where callers
//! find them. One that a test must know is a line "- `ITEM`: REASON" there, with the item that the test names.

use std::{collections::BTreeSet, fs};

use crate::released::{Release, root};

const PAGE: &str = "docs/reference/guarantees.md";
/// What the list begins with.
const HEADING: &str = "\nExceptions:\n";

/// Something released that is gone or different.
#[derive(Debug)]
pub(crate) struct Broken {
    /// Names it, as a line of the exceptions does.
    pub(crate) item: String,
    /// What became of it.
    pub(crate) found: String,
}

impl Broken {
    pub(crate) fn new(item: impl Into<String>, found: impl Into<String>) -> Self {
        Self { item: item.into(), found: found.into() }
    }
}

/// Fails with all that is broken, unless it is in the list of exceptions.
#[track_caller]
pub(crate) fn check(release: Release, what: &str, remedy: &str, broken: Vec<Broken>) {
    let page = fs::read_to_string(root().join(PAGE)).expect("the page of the guarantees");
    let exceptions = parse(&page);
    let found: Vec<String> = broken
        .into_iter()
        .filter(|broken| !exceptions.contains(broken.item.as_str()))
        .map(|Broken { item, found }| format!("{item}\n      {found}"))
        .collect();
    assert!(
        found.is_empty(),
        "\n\nThe {what} of release {} must stay, and {} did not:\n\n  {}\n\n\
         What to do: {remedy}\n\
         Only if it has to break: add \"- `what is named here`: the reason\" to the exceptions in {PAGE}.\n",
        release.commit,
        found.len(),
        found.join("\n  ")
    );
}

/// The items of the list that are named in backticks.
fn parse(page: &str) -> BTreeSet<&str> {
    let (_, list) = page.split_once(HEADING).expect("the page has a list of exceptions");
    let lines = list.lines().take_while(|line| !line.starts_with('#'));
    lines.filter_map(|line| Some(line.strip_prefix("- `")?.split_once("`: ")?.0)).collect()
}

#[test]
#[ignore = "slow"]
fn exceptions_are_named_items_of_the_list() {
    let page = "- `before`: x\n\nExceptions:\n\n- Enums may grow.\n- `proto a.B.c`: never sent\n\n# Next\n- `d`: x\n";
    assert_eq!(parse(page), ["proto a.B.c"].into());
}
