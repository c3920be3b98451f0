//! Finds the items that the public crates export, following re-exports across crates.

use std::collections::{BTreeMap, HashMap};

use rustdoc_types::{Attribute, Crate, Id, Item, ItemEnum, ItemKind};

use crate::paths::{self, Aliases};

/// The crates that programs depend on. An item that several of them export is listed under the first.
pub(crate) const PUBLIC: [&str; 3] = ["quorate", "quorate_node", "quorate_testkit"];

/// The paths of this project's items.
#[derive(Default)]
pub(crate) struct Exports {
    /// The primary path of each path that a program can write.
    pub(crate) public: Aliases,
    /// The primary path of each path that rustdoc may print. That of an internal item is `internal::NAME`.
    pub(crate) all: Aliases,
}

/// The paths under which items can be imported, by the path of their definition.
type Found<'a> = BTreeMap<&'a [String], Vec<String>>;

struct Walk<'a> {
    definitions: HashMap<(&'a [String], ItemKind), (&'a Crate, &'a Item)>,
    skips_hidden: bool,
    found: Found<'a>,
}

fn crate_name(library: &Crate) -> &str {
    &library.paths[&library.root].path[0]
}

pub(crate) fn is_hidden(item: &Item) -> bool {
    item.attrs.iter().any(|attr| matches!(attr, Attribute::Other(text) if text == "#[doc(hidden)]"))
}

pub(crate) fn find(libraries: &[Crate]) -> Exports {
    let mut exports = Exports::default();
    let mut walk = Walk { definitions: HashMap::new(), skips_hidden: true, found: Found::new() };
    for library in libraries {
        for (id, summary) in &library.paths {
            let path = &summary.path;
            if !path[0].starts_with("quorate") {
                exports.all.insert(path.join("::"), paths::shorten(path));
                continue;
            }
            exports.all.insert(path.join("::"), format!("internal::{}", path[path.len() - 1]));
            if let Some(item) = library.index.get(id).filter(|item| item.crate_id == 0) {
                walk.definitions.insert((path, summary.kind), (library, item));
            }
        }
    }

    for name in PUBLIC {
        for library in libraries.iter().filter(|library| crate_name(library) == name) {
            walk.visit(library, library.root, name);
        }
    }
    for (definition, public) in std::mem::take(&mut walk.found) {
        let primary = public[0].clone();
        exports.all.insert(definition.join("::"), primary.clone());
        exports.public.extend(public.into_iter().map(|path| (path, primary.clone())));
    }

    // The signatures of a crate name its items by any of their paths in that crate.
    walk.skips_hidden = false;
    for library in libraries {
        walk.visit(library, library.root, crate_name(library));
    }
    for (definition, paths) in walk.found {
        let primary = exports.all[&definition.join("::")].clone();
        exports.all.extend(paths.into_iter().map(|path| (path, primary.clone())));
    }
    exports
}

impl<'a> Walk<'a> {
    fn definition(&self, library: &'a Crate, id: Id) -> Option<(&'a Crate, &'a Item)> {
        let summary = library.paths.get(&id);
        let known = summary.and_then(|it| self.definitions.get(&(&it.path[..], it.kind)).copied());
        known.or_else(|| Some((library, library.index.get(&id)?)))
    }

    fn visit(&mut self, library: &'a Crate, id: Id, path: &str) {
        let Some((home, Item { inner: ItemEnum::Module(module), .. })) =
            self.definition(library, id)
        else {
            self.found.entry(&library.paths[&id].path).or_default().push(path.to_owned());
            return;
        };
        for child in module.items.iter().filter_map(|id| home.index.get(id)) {
            if self.skips_hidden && is_hidden(child) {
                continue;
            }
            let (id, name) = match &child.inner {
                ItemEnum::Use(import) => (import.id, (!import.is_glob).then_some(&import.name)),
                _ => (Some(child.id), child.name.as_ref()),
            };
            if let Some(id) = id {
                self.visit(home, id, &name.map_or(path.into(), |name| format!("{path}::{name}")));
            }
        }
    }
}
