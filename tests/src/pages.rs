//! The project's pages, as tests read them: which there are, and where their links lead.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};

/// Where pages are, below the project's folder.
const FOLDERS: [&str; 11] = [
    "",
    "docs",
    "docs/start",
    "docs/concepts",
    "docs/guides",
    "docs/dataflow",
    "docs/operations",
    "docs/reference",
    "docs/internals",
    "jepsen",
    "crates/testkit",
];

/// The project's folder.
///
/// # Panics
/// When this crate was moved to the top.
#[must_use]
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the root is above").to_path_buf()
}

/// Every page, as a path below [`root`], sorted.
///
/// # Errors
/// When a folder cannot be read.
pub fn all() -> Result<Vec<PathBuf>> {
    let mut pages = Vec::new();
    for folder in FOLDERS {
        for entry in fs::read_dir(root().join(folder)).with_context(|| folder.to_owned())? {
            let name = entry?.file_name();
            if Path::new(&name).extension().is_some_and(|ending| ending == "md") {
                pages.push(Path::new(folder).join(name));
            }
        }
    }
    pages.sort();
    Ok(pages)
}

/// The targets of a page's links: `](target)`, outside of code.
#[must_use]
pub fn links(page: &str) -> Vec<&str> {
    let starts = prose(page).flat_map(|line| line.split("](").skip(1));
    starts.filter_map(|rest| rest.split_once(')')).map(|(target, _)| target).collect()
}

/// What links of a page can name behind a `#`: its headings, in the form that they have there, and each `<a id>`.
#[must_use]
pub fn anchors(page: &str) -> Vec<String> {
    let headings = prose(page).filter(|line| line.starts_with('#'));
    let ids = prose(page).filter_map(|line| line.split_once("<a id=\"")?.1.split('"').next());
    headings
        .map(|line| {
            let text = line.trim_start_matches('#').trim().to_lowercase();
            let kept = text.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
            kept.map(|c| if c == ' ' { '-' } else { c }).collect()
        })
        .chain(ids.map(str::to_owned))
        .collect()
}

/// The lines that are not in a block of code.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

#[test]
fn links_and_anchors_are_those_of_the_prose() {
    let page = "# It's a page\n[a](b.md) and [c](#d-e)\n```\n# no\n[f](g)\n```\n## D, `e`\n";
    assert_eq!(links(page), ["b.md", "#d-e"]);
    assert_eq!(anchors(page), ["its-a-page", "d-e"]);
}
