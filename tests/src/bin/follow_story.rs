//! Types the commands of one section of a page, and compares their output with the page (`quorate_tests::story`).

use std::path::PathBuf;

use clap::Parser;
use quorate_tests::story;

/// Types the commands of one section of a page, and fails if their output differs from the page.
#[derive(Debug, Parser)]
struct Arguments {
    /// The page: an absolute path, or one below the root of the repository
    page: String,
    /// The heading of the section
    heading: String,
    /// A folder to search for programs first, such as that of a Python environment
    #[arg(long)]
    programs: Option<PathBuf>,
}

fn main() -> anyhow::Result<()> {
    let Arguments { page, heading, programs } = Arguments::parse();
    match programs {
        Some(programs) => story::follow_with_programs(&page, &heading, &programs),
        None => story::follow(&page, &heading),
    }
}
