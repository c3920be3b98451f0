//! Finds every path under which an item can be imported, following re-exports across crates.
//!
//! A type alias that only renames a type counts as another path of that type.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use rustdoc_types::{
    Crate, GenericArg, GenericArgs, Id, Item, ItemEnum, ItemKind, StructKind, Type, TypeAlias,
};

use crate::paths::{self, Aliases};

/// The paths of all public items.
#[derive(Default)]
pub(crate) struct Exports {
    /// The paths that a user can write.
    pub(crate) public: Aliases,
    /// Those, and the paths of definitions, which rustdoc uses even if they are private.
    pub(crate) all: Aliases,
}

#[derive(Default)]
struct Walk<'a> {
    definitions: HashMap<(&'a [String], ItemKind), (&'a Crate, &'a Item)>,
    /// The public paths, by the path of the definition.
    found: BTreeMap<&'a [String], BTreeSet<String>>,
    /// For each alias that renames a type: the path of its definition, and a public one.
    renames: Vec<(String, String)>,
}

pub(crate) fn crate_name(library: &Crate) -> &str {
    &library.paths[&library.root].path[0]
}

/// The released crate in whose snapshot the items of a crate are listed.
pub(crate) fn home(name: &str) -> &str {
    match name {
        "quorate_control" | "quorate_grpc" | "quorate_node_core" | "quorate_replica" => {
            "quorate_node"
        }
        "quorate_tls_core" => "quorate_tls",
        released => released,
    }
}

/// Whether a crate has no API of its own. Its items count only as its [`home`] exports them.
pub(crate) fn is_internal(library: &Crate) -> bool {
    home(crate_name(library)) != crate_name(library)
}

pub(crate) fn find(libraries: &[Crate]) -> Exports {
    let mut walk = Walk::default();
    let mut exports = Exports::default();
    for library in libraries {
        for (id, summary) in &library.paths {
            if !summary.path[0].starts_with("quorate_") {
                exports.all.insert(summary.path.join("::"), paths::shorten(&summary.path));
            } else if let Some(item) = library.index.get(id).filter(|item| item.crate_id == 0) {
                walk.definitions.insert((&summary.path, summary.kind), (library, item));
                // Stays in place only for a type that appears in signatures but cannot be imported.
                let name = item.name.as_deref().unwrap_or_default();
                exports
                    .all
                    .insert(summary.path.join("::"), format!("{}::_::{name}", summary.path[0]));
            }
        }
    }
    for library in libraries.iter().filter(|library| !is_internal(library)) {
        walk.visit(library, library.root, crate_name(library));
    }
    for (definition, public) in std::mem::take(&mut walk.found) {
        let name = definition.last().map(String::as_str);
        let at_home =
            public.iter().filter(|path| path.split("::").next() == Some(home(&definition[0])));
        let best = at_home.min_by_key(|path| (path.rsplit("::").next() != name, path.len()));
        let primary = best.cloned().unwrap_or_else(|| paths::shorten(definition));
        exports.all.insert(definition.join("::"), primary.clone());
        exports.public.extend(public.into_iter().map(|path| (path, primary.clone())));
    }
    for (definition, path) in std::mem::take(&mut walk.renames) {
        exports.all.insert(definition, exports.public[&path].clone());
    }
    // Signatures in an internal crate use that crate's own public paths.
    for library in libraries.iter().filter(|library| is_internal(library)) {
        walk.visit(library, library.root, crate_name(library));
    }
    for (definition, internal) in walk.found {
        if let Some(primary) = exports.all.get(&definition.join("::")).cloned() {
            exports.all.extend(internal.into_iter().map(|path| (path, primary.clone())));
        }
    }
    exports.all.extend(exports.public.clone());
    exports
}

impl<'a> Walk<'a> {
    fn definition(&self, library: &'a Crate, id: Id) -> Option<(&'a Crate, &'a Item)> {
        let summary = library.paths.get(&id);
        let known = summary.and_then(|it| self.definitions.get(&(&it.path[..], it.kind)).copied());
        known.or_else(|| Some((library, library.index.get(&id)?)))
    }

    fn visit(&mut self, library: &'a Crate, id: Id, path: &str) {
        if let Some((home, item)) = self.definition(library, id) {
            if let ItemEnum::Module(module) = &item.inner {
                return self.visit_children(home, &module.items, path);
            }
            if let ItemEnum::TypeAlias(alias) = &item.inner
                && let Some(target) = self.renamed_type(home, alias)
            {
                if let Some(summary) = home.paths.get(&item.id) {
                    self.renames.push((summary.path.join("::"), path.to_owned()));
                }
                return self.visit(home, target, path);
            }
        }
        self.found.entry(&library.paths[&id].path).or_default().insert(path.to_owned());
    }

    fn visit_children(&mut self, library: &'a Crate, children: &[Id], path: &str) {
        for child in children.iter().filter_map(|id| library.index.get(id)) {
            let (id, name) = match &child.inner {
                ItemEnum::Use(import) => (import.id, (!import.is_glob).then_some(&import.name)),
                _ => (Some(child.id), child.name.as_ref()),
            };
            if let Some(id) = id {
                self.visit(
                    library,
                    id,
                    &name.map_or(path.into(), |name| format!("{path}::{name}")),
                );
            }
        }
    }

    /// The type that an alias can stand in for. It cannot for the constructor of a tuple or unit struct.
    fn renamed_type(&self, library: &'a Crate, alias: &TypeAlias) -> Option<Id> {
        let Type::ResolvedPath(target) = &alias.type_ else { return None };
        if let Some(GenericArgs::AngleBracketed { args, .. }) = target.args.as_deref() {
            let passed = args.iter().map(|argument| match argument {
                GenericArg::Lifetime(name) | GenericArg::Type(Type::Generic(name)) => Some(name),
                _ => None,
            });
            if !passed.eq(alias.generics.params.iter().map(|parameter| Some(&parameter.name))) {
                return None;
            }
        }
        let has_constructor = match &self.definition(library, target.id)?.1.inner {
            ItemEnum::Struct(definition) => match &definition.kind {
                StructKind::Unit => true,
                StructKind::Tuple(fields) => fields.iter().all(Option::is_some),
                StructKind::Plain { .. } => false,
            },
            _ => false,
        };
        (!has_constructor).then_some(target.id)
    }
}
