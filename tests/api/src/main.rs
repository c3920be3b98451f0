//! Lists the public Rust API. `tests/api/run` drives it.
//!
//! `public-api` renders the signatures, but sees one crate at a time. This program follows the re-exports
//! of the public crates into the internal ones, so that a moved definition does not change the list.

mod exports;
mod paths;
mod snapshot;
#[cfg(test)]
mod tests;

use std::{env, fs, path::Path};

use anyhow::{Context, Result, bail};

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [dir, json @ ..] = arguments.as_slice() else { bail!("usage: DIR RUSTDOC_JSON...") };
    for (name, text) in snapshot::list(json)? {
        fs::write(Path::new(dir).join(format!("{name}.txt")), text).context(dir.clone())?;
    }
    Ok(())
}
