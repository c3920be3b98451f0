//! The project's pages: short where they must be, found from README.md, and without dead links.

use std::{fs, path::Path};

use anyhow::{Context, Result};
use quorate_tests::pages::{all, anchors, links, root};

/// Pages that are read from top to bottom, and how many bytes they may have.
const BYTES_MAX: [(&str, u64); 2] = [("README.md", 8_000), ("ARCHITECTURE.md", 12_000)];

#[test]
fn the_first_pages_are_short() -> Result<()> {
    for (page, most) in BYTES_MAX {
        let bytes = fs::metadata(root().join(page))?.len();
        assert!(bytes < most, "{page} has {bytes} bytes: what is for look-up belongs to docs/");
    }
    Ok(())
}

#[test]
fn links_lead_somewhere() -> Result<()> {
    let mut dead = Vec::new();
    for page in all()? {
        let text = fs::read_to_string(root().join(&page))?;
        for link in links(&text).into_iter().filter(|link| !link.contains("://")) {
            if !leads_somewhere(&page, &text, link)? {
                dead.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert_eq!(dead, Vec::<String>::new());
    Ok(())
}

/// A link to a heading of the same page, or to a file or folder, with or without one of its headings.
fn leads_somewhere(page: &Path, text: &str, link: &str) -> Result<bool> {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = root().join(page).parent().context("a page is in a folder")?.join(path);
    let there = match path {
        "" => anchors(text),
        _ if !file.exists() => return Ok(false),
        _ if anchor.is_empty() => return Ok(true),
        _ => anchors(&fs::read_to_string(file)?),
    };
    Ok(there.iter().any(|it| it == anchor))
}

#[test]
fn the_readme_names_every_page() -> Result<()> {
    let readme = fs::read_to_string(root().join("README.md"))?;
    let named = links(&readme);
    for page in all()?.iter().filter(|page| page.starts_with("docs")) {
        let page = page.to_str().context("a name of a page is text")?;
        assert!(named.contains(&page), "README.md has no link to {page}");
        assert_eq!(page, page.to_lowercase(), "names of pages are in lower case");
    }
    Ok(())
}

/// Files and folders of the sources, as ARCHITECTURE.md names them: `core/src/apply/mod.rs`, `watch/`.
#[test]
fn the_architecture_names_files_that_there_are() -> Result<()> {
    let text = fs::read_to_string(root().join("ARCHITECTURE.md"))?;
    let folders = ["", "crates"].map(|folder| root().join(folder));
    let mut looked_at = 0;
    for line in text.lines().filter(|line| !line.starts_with("```")) {
        let code = line.split('`').skip(1).step_by(2);
        for path in code.filter(|it| it.ends_with('/') || it.ends_with(".rs")) {
            looked_at += 1;
            let is_there = folders.iter().any(|folder| folder.join(path).exists());
            assert!(is_there, "ARCHITECTURE.md names `{path}`, which is not there");
        }
    }
    assert!(looked_at > 10, "paths stand between backticks");
    Ok(())
}
