//! Renders the API of each public crate as text. Each line is something that a user can rely on.
//!
//! Lines are those of cargo-public-api, with one path for each item, and these:
//!
//! ```text
//! pub use A as B            B is another path of A
//! impl Clone + Send for A   simple trait implementations, merged
//! pub enum A { B, C }       the variants without fields, merged
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use anyhow::{Context, Result};
use public_api::PublicItem;
use rustdoc_types::{Crate, ItemEnum, VariantKind};

use crate::{
    exports::{self, Exports},
    paths,
};

/// Compiler-provided traits that are unstable, or that the project does not guarantee.
const IGNORED_TRAITS: [&str; 6] =
    ["Freeze", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin", "UnwindSafe"];

/// The snapshot of each crate by its name, from files of rustdoc JSON.
pub(crate) fn list(files: &[String]) -> Result<BTreeMap<String, String>> {
    let libraries = files.iter().map(|file| {
        serde_json::from_str(&fs::read_to_string(file).context(file.clone())?).with_context(|| {
            format!("{file}: do the versions in tests/api/Cargo.toml match this toolchain?")
        })
    });
    let libraries: Vec<Crate> = libraries.collect::<Result<_>>()?;
    let exports = exports::find(&libraries);
    let mut lines = BTreeSet::new();
    for (file, library) in files.iter().zip(&libraries) {
        lines.extend(render(file, library, &exports)?);
    }
    for (path, primary) in exports.public.iter().filter(|(path, primary)| path != primary) {
        lines.insert(format!("pub use {primary} as {path}"));
    }

    let mut lines = Vec::from_iter(lines);
    lines.sort_by_cached_key(|line| subject(line).map(str::to_owned));
    let mut snapshots = BTreeMap::<String, String>::new();
    for line in lines {
        let home = subject(&line).and_then(|path| path.split("::").next());
        if let Some(home) = home.filter(|home| exports::PUBLIC.contains(home)) {
            snapshots.entry(home.to_owned()).or_default().push_str(&format!("{line}\n"));
        }
    }
    Ok(snapshots)
}

/// The item that a line is about.
fn subject(line: &str) -> Option<&str> {
    let target = line.split_once(" for ").and_then(|(_, target)| paths::first_item(target));
    target.or_else(|| paths::first_item(line))
}

fn render(file: &str, library: &Crate, exports: &Exports) -> Result<BTreeSet<String>> {
    let api = public_api::Builder::from_rustdoc_json(file)
        .omit_blanket_impls(true)
        .sorted(false)
        .build()?;
    let mut lines = BTreeSet::new();
    let mut traits: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut enums: BTreeMap<String, String> = BTreeMap::new();
    let mut variants: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for public in api.items().filter(|public| is_listed(library, public)) {
        let item = &library.index[&public.id()];
        let line = paths::resolve(&public.to_string(), &exports.all);
        let owner = subject(&line).unwrap_or_default().to_owned();
        if let Some((name, target)) = simple_impl(&line) {
            // Users cannot import an internal trait, so they cannot call its methods.
            if !name.starts_with("internal::") {
                traits.entry(target.to_owned()).or_default().insert(name.to_owned());
            }
        } else if line.contains("internal::") && line.starts_with("impl") {
            // A conversion from or into an internal type.
        } else if matches!(&item.inner, ItemEnum::Variant(it) if it.kind == VariantKind::Plain) {
            variants.entry(owner).or_default().extend(item.name.clone());
        } else if matches!(item.inner, ItemEnum::Enum(_)) {
            enums.insert(owner, line);
        } else {
            lines.insert(line);
        }
    }

    for (target, names) in traits {
        lines.insert(format!("impl {} for {target}", Vec::from_iter(names).join(" + ")));
    }
    for (path, line) in enums {
        let names = Vec::from_iter(variants.remove(&path).unwrap_or_default());
        lines.insert(if names.is_empty() {
            line
        } else {
            format!("{line} {{ {} }}", names.join(", "))
        });
    }
    Ok(lines)
}

/// The traits and the type of an `impl` line whose traits have no generics.
fn simple_impl(line: &str) -> Option<(&str, &str)> {
    line.strip_prefix("impl ")?.split_once(" for ").filter(|(traits, _)| !traits.contains('<'))
}

fn is_listed(library: &Crate, public: &PublicItem) -> bool {
    let item = &library.index[&public.id()];
    let Some(parent) = public.parent_id().map(|id| &library.index[&id]) else { return false };
    match (&parent.inner, &item.inner) {
        _ if exports::is_hidden(item)
            || exports::is_hidden(parent) && !matches!(parent.inner, ItemEnum::Module(_)) =>
        {
            false
        }
        (_, ItemEnum::Module(_) | ItemEnum::Use(_)) => false,
        (ItemEnum::Module(_), _) => true,
        (_, ItemEnum::Impl(block)) => match &block.trait_ {
            Some(name) => !block.is_negative && !IGNORED_TRAITS.contains(&name.path.as_str()),
            None => !block.generics.params.is_empty(),
        },
        // The trait determines these signatures.
        (ItemEnum::Impl(block), _) => block.trait_.is_none(),
        _ => true,
    }
}
