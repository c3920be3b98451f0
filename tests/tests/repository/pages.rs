//! The project's pages: short where they must be, listed in the index, current, and without dead links.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result};
use quorate_tests::{
    cluster::binary,
    command::finish,
    pages::{all, anchors, links, root},
};

#[test]
fn links_lead_somewhere() -> Result<()> {
    let mut dead = Vec::new();
    for page in all()? {
        let text = fs::read_to_string(root().join(&page))?;
        let own = anchors(&text);
        for link in links(&text).into_iter().filter(|link| !link.contains("://")) {
            if !leads_somewhere(&page, &own, link)? {
                dead.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert_eq!(dead, Vec::<String>::new());
    Ok(())
}

/// A link to a heading of the same page, or to a file or folder, with or without one of its headings.
fn leads_somewhere(page: &Path, own: &[String], link: &str) -> Result<bool> {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = root().join(page).parent().context("a page is in a folder")?.join(path);
    let there = match path {
        "" => own.to_vec(),
        _ if !file.exists() => return Ok(false),
        _ if anchor.is_empty() => return Ok(true),
        _ => anchors(&fs::read_to_string(file)?),
    };
    Ok(there.iter().any(|it| it == anchor))
}

/// Markdown renumbers an ordered list, so the guarantees must not be one.
#[test]
fn each_guarantee_has_its_own_anchor() -> Result<()> {
    let page = fs::read_to_string(root().join("docs/reference/guarantees.md"))?;
    for number in 1..=page.matches("<a id=").count() {
        assert!(page.contains(&format!("- <a id=\"g{number}\"></a>**{number}.** ")), "{number}");
    }
    let mut starts = page.lines().filter_map(|line| line.split_once(". "));
    assert_eq!(starts.find(|(start, _)| start.parse::<u32>().is_ok()), None);
    Ok(())
}

#[test]
fn the_reference_is_current() -> Result<()> {
    if quorate_skip::missing_programs(&["python3"]) {
        return Ok(());
    }
    let mut generate = Command::new(root().join("tests/reference/generate"));
    let ran = finish(generate.args(["--check", "--binary"]).arg(binary()?))?;
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    Ok(())
}

#[test]
fn the_partition_test_of_the_manual_is_run() -> Result<()> {
    let arguments = "--workload register --nemesis partition --time 30 --nodes 3 --seed 1";
    for path in ["docs/start/faults.md", "jepsen/tests/processes/partition.rs"] {
        assert!(fs::read_to_string(root().join(path))?.contains(arguments), "{path}");
    }
    Ok(())
}

#[test]
fn the_network_file_reference_has_every_key() -> Result<()> {
    let page = fs::read_to_string(root().join("docs/reference/network-file.md"))?;
    let parser =
        fs::read_to_string(root().join("crates/client/src/dataflow/network_file/from_toml.rs"))?;
    let lists = parser.split("field.only(&[").skip(1).filter_map(|it| it.split("])").next());
    let keys: Vec<_> = lists.flat_map(|list| list.split('"').skip(1).step_by(2)).collect();
    assert!(keys.len() > 25, "{keys:?}");
    for key in keys {
        assert!(page.contains(&format!("`{key}`")) || page.contains(&format!("{key} = ")), "{key}");
    }
    Ok(())
}

#[test]
fn the_guide_shows_a_unit_test_that_is_run() -> Result<()> {
    let read = |path| fs::read_to_string(root().join(path));
    let page = read("docs/guides/fault-tests.md")?;
    let example =
        page.split("```").find_map(|it| it.strip_prefix("rust,no_run")).context("an example")?;
    assert!(read("crates/testkit/tests/suite/service.rs")?.contains(example));
    Ok(())
}

#[test]
fn the_index_of_its_book_names_every_page() -> Result<()> {
    for page in all()?.iter().filter_map(|page| page.strip_prefix("docs").ok()) {
        let page = page.to_str().context("a name of a page is text")?;
        let (index, link) = match page.split_once('/') {
            Some((book @ ("dataflow" | "internals"), name)) if name != "README.md" => {
                (format!("docs/{book}/README.md"), name)
            }
            _ => ("docs/README.md".to_owned(), page),
        };
        let text = fs::read_to_string(root().join(&index))?;
        assert!(page == "README.md" || links(&text).contains(&link), "{index} lacks {link}");

        let page = page.trim_end_matches("README.md");
        assert_eq!(page, page.to_lowercase(), "names of pages are in lower case");
    }
    Ok(())
}

/// Dataflow is a book of its own, so that users of the store, sets and pools need not learn its terms.
#[test]
fn the_manual_mentions_dataflow_only_to_link_to_its_book() -> Result<()> {
    let parts = ["docs/start", "docs/concepts", "docs/guides", "docs/operations"];
    for page in all()? {
        if !parts.iter().any(|part| page.starts_with(part)) {
            continue;
        }
        let text = fs::read_to_string(root().join(&page))?.to_lowercase();
        for paragraph in text.split("\n\n") {
            let is_link = paragraph.contains("](../dataflow/");
            assert!(is_link || !paragraph.contains("dataflow"), "{}: {paragraph}", page.display());
        }
    }
    Ok(())
}

/// Files and folders of the sources, as ARCHITECTURE.md names them: `store/core/src/store/apply/mod.rs`, `watch/`.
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
