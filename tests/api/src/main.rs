//! Lists the public Rust API and compares it with the releases. `tests/api/run` drives it.
//!
//! `public-api` renders the signatures, but sees one crate at a time. This program adds re-exports
//! across crates, so that a lost path is a break and a moved definition is not.

mod compare;
mod exports;
mod paths;
mod snapshot;
#[cfg(test)]
mod tests;

use std::{env, fs, path::Path};

use anyhow::{Context, Result, bail, ensure};

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match arguments.as_slice() {
        [verb, dir, json @ ..] if verb == "list" && !json.is_empty() => {
            for (name, text) in snapshot::list(json)? {
                fs::write(Path::new(dir).join(format!("{name}.txt")), text).context(dir.clone())?;
            }
        }
        [verb, current, releases @ ..] if verb == "compare" && !releases.is_empty() => {
            let read = |file: &String| fs::read_to_string(file).context(file.clone());
            let releases = releases.iter().map(read).collect::<Result<Vec<_>>>()?;
            let violations = Vec::from_iter(compare::violations(&read(current)?, &releases));
            ensure!(
                violations.is_empty(),
                "see docs/internals/testing.md#rust-api\n{}",
                violations.join("\n")
            );
        }
        _ => bail!("usage: list DIR RUSTDOC_JSON..., or compare SNAPSHOT RELEASED_SNAPSHOT..."),
    }
    Ok(())
}
