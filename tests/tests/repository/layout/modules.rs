//! In which order the modules of the coordinator's crates, and those of `consensus`, use each other.
//!
//! The table in the docs of each parent module is the only list: each module may use those above it.
//! Works on tokens, so that a path inside a macro counts and one in a comment does not.

use std::{collections::BTreeSet, path::Path};

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use syn::Item;

use crate::layout::sources::{self, Source};

/// The files that have such a table.
const PARENTS: [&str; 5] = [
    "crates/store/replica/src/lib.rs",
    "crates/store/replica/src/consensus/mod.rs",
    "crates/store/control/src/lib.rs",
    "crates/store/grpc/src/lib.rs",
    "crates/node/src/lib.rs",
];

pub(crate) fn violations(root: &Path) -> Vec<String> {
    PARENTS.iter().flat_map(|parent| below(root, Path::new(parent))).collect()
}

fn below(root: &Path, parent: &Path) -> Vec<String> {
    let folder = parent.parent().expect("a file is in a folder");
    let sources = sources::load(root, &[folder.to_str().expect("the names above are text")]);
    let library = sources.iter().find(|source| source.path == parent).expect("the parent exists");
    let order = order(&library.text);
    assert!(!order.is_empty(), "the docs of {} have no table of modules", parent.display());
    let mut found = unlisted(library, &order);
    for source in sources.iter().filter(|source| source.path != library.path) {
        found.extend(against(source, folder, &order));
    }
    found
}

/// The rows "//! | `module`, `module` | ... |", from the lowest to the highest.
fn order(text: &str) -> Vec<String> {
    let cells = text.lines().filter_map(|line| line.strip_prefix("//! |")?.split('|').next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

/// Modules without a row, and rows without a module.
fn unlisted(library: &Source, order: &[String]) -> Vec<String> {
    let modules = library.file.items.iter().filter_map(|item| match item {
        Item::Mod(module) => Some(module.ident.to_string()),
        _ => None,
    });
    let (modules, listed): (BTreeSet<_>, BTreeSet<_>) =
        (modules.collect(), order.iter().cloned().collect());
    let wrong = modules.symmetric_difference(&listed);
    let path = library.path.display();
    wrong.map(|name| format!("{path}: `{name}` is a module or a row, not both")).collect()
}

/// What a file uses that is not above its own module.
fn against(source: &Source, folder: &Path, order: &[String]) -> Vec<String> {
    let place = |name: &str| order.iter().position(|module| module == name);
    let module = module_path(&source.path, folder);
    let Some(own) = module.first().and_then(|name| place(name)) else {
        return vec![format!("{}: its module has no row", source.path.display())];
    };
    let parent = folder.file_name().filter(|name| *name != "src").and_then(|name| name.to_str());
    let mut uses = Uses { parent, found: Vec::new() };
    uses.walk(source.text.parse().expect("syn has parsed this file"), module.len());
    let wrong = uses.found.into_iter().filter_map(|(line, used)| {
        let what = match place(&used) {
            Some(place) if place <= own => return None,
            Some(_) => format!("`{}` uses `{used}`, which comes after it", order[own]),
            // An item of the parent module itself.
            None if parent.is_some() => return None,
            None => format!("`{}` uses crate::{used}: name the module that has it", order[own]),
        };
        Some(format!("{}:{line}: {what}", source.path.display()))
    });
    wrong.collect()
}

/// `controller/balancer/mod.rs` is the module `controller::balancer`.
fn module_path(path: &Path, folder: &Path) -> Vec<String> {
    let inside = path.strip_prefix(folder).expect("a source in the folder").with_extension("");
    let parts = inside.iter().map(|part| part.to_string_lossy().into_owned());
    parts.filter(|part| part != "mod").collect()
}

/// The first names after the parent module in all paths, each with its line.
struct Uses<'a> {
    /// Its name. None: it is the root of the crate.
    parent: Option<&'a str>,
    found: Vec<(usize, String)>,
}

impl Uses<'_> {
    /// `depth`: how many modules the tokens are in.
    fn walk(&mut self, stream: TokenStream, depth: usize) {
        let tokens: Vec<TokenTree> = stream.into_iter().collect();
        let mut at = 0;
        while at < tokens.len() {
            match &tokens[at..] {
                [TokenTree::Ident(word), TokenTree::Ident(_), TokenTree::Group(body), ..]
                    if word == "mod" =>
                {
                    self.walk(body.stream(), depth + 1);
                    at += 3;
                    continue;
                }
                [TokenTree::Ident(word), ..] if word == self.parent.unwrap_or("crate") => {
                    self.root(&tokens[at + 1..]);
                }
                [TokenTree::Ident(word), ..] if word == "super" => {
                    // `super::super::`: one name and two colons each.
                    let climbs = tokens[at..].iter().step_by(3);
                    let climbs = climbs.take_while(|it| it.to_string() == "super").count();
                    at += 3 * (climbs - 1);
                    if climbs == depth {
                        self.root(&tokens[at + 1..]);
                    }
                }
                [TokenTree::Group(group), ..] => self.walk(group.stream(), depth),
                _ => {}
            }
            at += 1;
        }
    }

    /// What follows the root of the crate: `::name` or `::{name, name::{..}}`.
    fn root(&mut self, tokens: &[TokenTree]) {
        match tokens {
            [TokenTree::Punct(_), TokenTree::Punct(_), TokenTree::Ident(name), ..] => {
                self.found.push((name.span().start().line, name.to_string()));
            }
            [TokenTree::Punct(_), TokenTree::Punct(_), TokenTree::Group(group), ..]
                if group.delimiter() == Delimiter::Brace =>
            {
                let mut begins = true;
                for token in group.stream() {
                    if let (true, TokenTree::Ident(name)) = (begins, &token) {
                        self.found.push((name.span().start().line, name.to_string()));
                    }
                    begins = matches!(&token, TokenTree::Punct(mark) if mark.as_char() == ',');
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    const FOLDER: &str = "crates/node/src";

    fn found(file: &str, text: &str) -> Vec<String> {
        let order = ["low", "middle", "high"].map(str::to_owned);
        let (path, text) = (PathBuf::from(FOLDER).join(file), text.to_owned());
        let file = syn::parse_file(&text).unwrap();
        against(&Source { path, text, file, test_only: false }, Path::new(FOLDER), &order)
    }

    #[test]
    fn a_use_of_what_comes_later_is_found_with_line_and_modules() {
        let text = "//! See [`crate::high`].\nuse crate::{low, middle::A,\n high::{B, low}};";
        let expected =
            ["crates/node/src/middle/a.rs:3: `middle` uses `high`, which comes after it"];
        assert_eq!(found("middle/a.rs", text), expected);
        assert_eq!(found("high.rs", text), [""; 0]);
    }

    #[test]
    fn paths_in_code_and_through_parents_count() {
        assert_eq!(found("low.rs", "fn f() { let _ = vec![crate::high::g()]; }").len(), 1);
        assert_eq!(found("low/a.rs", "use super::super::high::B; use super::high;").len(), 1);
        assert_eq!(
            found("low.rs", "mod tests { use super::high; use super::super::high; }").len(),
            1
        );
        assert_eq!(found("low.rs", "use crate::Thing;").len(), 1, "it hides a module");
    }

    #[test]
    fn the_table_is_read_in_its_order() {
        let text =
            "//! | module | what |\n//! | --- | --- |\n//! | `b` | x `c` |\n//! | `a` | y |\n";
        assert_eq!(order(text), ["b", "a"]);
    }
}
