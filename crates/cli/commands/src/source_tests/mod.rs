//! Tests that read the project's sources: suggested commands parse, and all output is escaped.

mod commands;
mod texts;

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::CommandFactory as _;

use crate::args::Cli;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).unwrap().to_owned()
}

/// The files below a directory, without tests and build output.
fn sources(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let is_source = |path: &PathBuf| {
        let stem = path.file_stem().unwrap().to_string_lossy();
        !(stem.starts_with('.') || stem == "target" || stem.ends_with("tests"))
    };
    let below = |path: PathBuf| if path.is_dir() { sources(&path) } else { vec![path] };
    paths.filter(is_source).flat_map(below).collect()
}

#[test]
fn every_suggested_command_parses() {
    let (mut cli, mut count, mut wrong) = (Cli::command(), 0, Vec::new());
    for file in ["crates", "config", "proto"].iter().flat_map(|dir| sources(&root().join(dir))) {
        for text in texts::read(&file) {
            for command in commands::find(&cli, &text.content) {
                count += 1;
                if let Err(error) = commands::check(&mut cli, &command, text.is_comment) {
                    wrong.push(format!("{}: {command}\n    {error}", file.display()));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(count > 300, "only {count} commands were found");
}

#[test]
fn only_the_output_module_and_the_log_write_to_the_terminal() {
    let dir = root().join("crates/cli/commands/src");
    for file in sources(&dir) {
        if file != dir.join("output/mod.rs") && file != dir.join("logging/mod.rs") {
            let text = fs::read_to_string(&file).unwrap().replace("stdout().is_terminal()", "");
            for call in ["stdout()", "stderr()", "print!", "println!"] {
                assert!(!text.contains(call), "{}: use `output`, not {call}", file.display());
            }
        }
    }
}
