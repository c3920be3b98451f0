//! Renders the API of each crate as text. Each line is something that a user can rely on.
//!
//! Lines are those of cargo-public-api, with one path for each item, and these:
//!
//! ```text
//! pub use A as B            B is another path of A
//! impl Clone + Send for A   simple trait implementations, merged
//! literal struct A { x }    users can construct A, so it cannot gain a field; likewise `literal variant`
//! required A { f }          what an implementation of the trait A must define
//! ```
//!
//! Generated protobuf types are listed by name only: `tests/tests/processes/released` checks the protos.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use anyhow::{Context, Result};
use public_api::PublicItem;
use rustdoc_types::{Attribute, Crate, Id, Item, ItemEnum, StructKind, VariantKind};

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
    let mut snapshots = BTreeMap::<String, BTreeSet<String>>::new();
    for (file, library) in files.iter().zip(&libraries) {
        let mut lines = render(file, library, &exports)?;
        if exports::is_internal(library) {
            lines.retain(|line| is_exported(line));
        }
        snapshots
            .entry(exports::home(exports::crate_name(library)).into())
            .or_default()
            .extend(lines);
    }
    Ok(snapshots.into_iter().map(|(name, lines)| (name, sorted(lines))).collect())
}

/// The item that a line is about.
fn subject(line: &str) -> Option<&str> {
    let target = line.split_once(" for ").and_then(|(_, target)| paths::first_item(target));
    target.or_else(|| paths::first_item(line))
}

/// Whether a line of an internal crate is about an item that a released crate exports.
fn is_exported(line: &str) -> bool {
    subject(line)
        .is_some_and(|path| path.starts_with("quorate_node::") || path.starts_with("quorate_tls::"))
}

fn sorted(lines: BTreeSet<String>) -> String {
    let mut lines = Vec::from_iter(lines);
    lines.sort_by_cached_key(|line| subject(line).map(str::to_owned));
    lines.join("\n") + "\n"
}

fn render(file: &str, library: &Crate, exports: &Exports) -> Result<BTreeSet<String>> {
    let api = public_api::Builder::from_rustdoc_json(file)
        .omit_blanket_impls(true)
        .sorted(false)
        .build()?;
    let mut lines = BTreeSet::new();
    let mut traits: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for public in api.items().filter(|public| is_listed(library, public)) {
        let item = &library.index[&public.id()];
        let mut line = paths::resolve(&public.to_string(), &exports.all);
        // Otherwise it would read like a unit variant.
        if matches!(&item.inner, ItemEnum::Variant(it) if matches!(it.kind, VariantKind::Struct { .. }))
        {
            line.push_str(" { .. }");
        }
        lines.extend(closed_members(library, item, &line));
        let alias = line.strip_prefix("pub type ").and_then(|rest| rest.split_once(" = "));
        if let Some((name, target)) = simple_impl(&line) {
            // Users cannot import a trait of an internal crate, so they cannot call its methods.
            if !name.contains("::_::") || !exports::is_internal(library) {
                traits.entry(target.to_owned()).or_default().insert(name.to_owned());
            }
        } else if alias.is_none_or(|(name, target)| name != target) {
            lines.insert(line);
        }
    }
    for (target, names) in traits {
        lines.insert(format!("impl {} for {target}", Vec::from_iter(names).join(" + ")));
    }
    for (path, primary) in &exports.public {
        if path != primary && path.split("::").next() == Some(exports::crate_name(library)) {
            lines.insert(format!("pub use {primary} as {path}"));
        }
    }
    Ok(lines)
}

/// The traits and the type of an `impl` line whose traits have no generics.
pub(crate) fn simple_impl(line: &str) -> Option<(&str, &str)> {
    line.strip_prefix("impl ")?.split_once(" for ").filter(|(traits, _)| !traits.contains('<'))
}

fn is_generated(item: &Item) -> bool {
    item.span
        .as_ref()
        .and_then(|span| span.filename.parent())
        .is_some_and(|dir| dir.ends_with("out"))
}

fn is_listed(library: &Crate, public: &PublicItem) -> bool {
    let item = &library.index[&public.id()];
    let Some(parent) = public.parent_id().map(|id| &library.index[&id]) else { return false };
    match (&parent.inner, &item.inner) {
        (_, ItemEnum::Module(_) | ItemEnum::Use(_)) => false,
        (ItemEnum::Module(_), _) => true,
        _ if is_generated(parent) && (item.span.is_none() || is_generated(item)) => false,
        (_, ItemEnum::Impl(block)) => match &block.trait_ {
            Some(name) => !block.is_negative && !IGNORED_TRAITS.contains(&name.path.as_str()),
            None => !block.generics.params.is_empty(),
        },
        // The trait determines these signatures.
        (ItemEnum::Impl(block), ItemEnum::Function(_)) => block.trait_.is_none(),
        _ => true,
    }
}

/// A line with the members that users must spell out, if adding one would break their code.
fn closed_members(library: &Crate, item: &Item, line: &str) -> Option<String> {
    if item.attrs.contains(&Attribute::NonExhaustive) || is_generated(item) {
        return None;
    }
    let path = paths::first_item(line)?;
    let (head, members): (String, Vec<Id>) = match &item.inner {
        ItemEnum::Struct(definition) => {
            let fields = match &definition.kind {
                StructKind::Unit => Vec::new(),
                StructKind::Tuple(fields) => fields.iter().copied().collect::<Option<_>>()?,
                StructKind::Plain { fields, has_stripped_fields: false } => fields.clone(),
                StructKind::Plain { .. } => return None,
            };
            (format!("literal struct {path}"), fields)
        }
        ItemEnum::Variant(variant) => {
            let VariantKind::Struct { fields, .. } = &variant.kind else { return None };
            (format!("literal variant {path}::{}", item.name.as_ref()?), fields.clone())
        }
        ItemEnum::Trait(definition) => {
            let required = definition.items.iter().filter(|id| match &library.index[id].inner {
                ItemEnum::Function(function) => !function.has_body,
                ItemEnum::AssocConst { value, .. } => value.is_none(),
                _ => true,
            });
            (format!("required {path}"), required.copied().collect())
        }
        _ => return None,
    };
    let mut names: Vec<_> =
        members.iter().filter_map(|id| library.index[id].name.as_deref()).collect();
    names.sort_unstable();
    Some(format!("{head} {{ {} }}", names.join(", ")))
}
