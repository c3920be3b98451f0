//! What every source file promises: docs at the top, nothing unfinished, no silenced lints, no
//! watch channel locked in a `select!` handler, and no rule of a replayed feature level outside `core` and `storage`.
//! Core's `registry` does not know `dataflow`, and only three files know how a set was stored as a network.
//!
//! Works on parsed sources, not on text: strings and comments never count.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use syn::{Attribute, Item, ItemMod, Meta};

const FOLDERS: &[&str] = &["crates", "tests", "jepsen"];
const FORBIDDEN_MACROS: &[&str] = &["todo", "unimplemented", "dbg"];
/// Crates that leave system calls to `platform`.
const PORTABLE: &[&str] = &[
    "client",
    "node",
    "protocol/json",
    "protocol/proto",
    "quorate",
    "store/control",
    "store/core",
    "store/etcd-server",
    "store/grpc",
    "store/plan",
    "store/replica",
    "store/storage",
    "store/web",
    "support/http",
    "support/tls",
];
/// Crates and modules that lead to Linux-only calls.
const SYSTEM_MODULES: &[&str] = &["libc", "linux", "nix", "rustix"];
/// Crates that may make the calls that Unix systems share. `tests/check-targets` finds those that macOS lacks.
const UNIX: &[&str] = &["cli/commands", "python", "support/supervisor", "worker"];
const LINUX_MODULES: &[&str] = &["libc", "linux"];
const SYSTEM_PATHS: &[&str] = &["/proc", "/sys"];
/// The beginnings of the dummy processes of a set that is stored as a network, and of its workers' labels.
const SET_TEXTS: &[&str] =
    &["shard-", "shards:", "component:shard", "quorate.resizable", "quorate.sets"];
/// The files that may know those.
const SET_FILES: &[&str] = &[
    "crates/store/core/src/registry/set/former.rs",
    "crates/store/core/src/registry/set/workers.rs",
    "crates/store/core/src/dataflow/apply/former_set.rs",
];
/// The commands for locks, pools and sets, which must not need the dataflow crate.
const WITHOUT_DATAFLOW: &[&str] = &["leased", "lock", "pool", "sidecar"];

/// One parsed source file.
pub(crate) struct Source {
    /// Relative to the root.
    pub(crate) path: PathBuf,
    pub(crate) text: String,
    pub(crate) file: syn::File,
    /// Compiled for tests only: declared as `#[cfg(test)] mod ...;` elsewhere.
    pub(crate) test_only: bool,
}

type Rule = fn(&Source) -> Vec<String>;

const RULES: &[Rule] = &[
    module_docs,
    forbidden_macros,
    allow_attributes,
    system_calls,
    watch_guards,
    replayed_levels,
    dataflow_imports,
    registry_below_dataflow,
    former_sets,
];

/// What breaks a rule in any source file. All rules at once: parsing takes longer than they do.
pub(crate) fn violations(root: &Path) -> Vec<String> {
    let sources = load(root, FOLDERS);
    assert!(sources.len() > 10, "only {} source files were found", sources.len());
    sources
        .iter()
        .flat_map(|source| {
            let path = source.path.display().to_string();
            let found = RULES.iter().flat_map(|rule| rule(source));
            found.map(move |found| format!("{path}{found}"))
        })
        .collect()
}

fn module_docs(source: &Source) -> Vec<String> {
    let documented = source.text.starts_with("//!");
    if documented { Vec::new() } else { vec![": does not begin with `//!`".to_owned()] }
}

fn forbidden_macros(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    each_tokens(&source.text, FORBIDDEN_MACROS, &mut |window| {
        if let [TokenTree::Ident(name), TokenTree::Punct(mark), ..] = window
            && mark.as_char() == '!'
            && FORBIDDEN_MACROS.iter().any(|forbidden| name == forbidden)
        {
            found.push(format!(":{}: {name}!", name.span().start().line));
        }
    });
    found
}

fn allow_attributes(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    each_tokens(&source.text, &["allow"], &mut |window| {
        if let [TokenTree::Punct(mark), TokenTree::Group(group), ..] = window
            && matches!(mark.as_char(), '#' | '!')
            && let Some(TokenTree::Ident(name)) = group.stream().into_iter().next()
            && name == "allow"
        {
            let line = group.span().start().line;
            found.push(format!(":{line}: use `#[expect(..., reason = \"...\")]` instead of allow"));
        }
    });
    found
}

/// Returns the text of a file of the product, without its tests.
fn product_text(source: &Source) -> Option<&str> {
    let path = source.path.to_string_lossy();
    let is_product = path.starts_with("crates/") && path.contains("/src/");
    let is_test = source.test_only || path.contains("/tests/");
    source.text.split("#[cfg(test)]\nmod tests {").next().filter(|_| is_product && !is_test)
}

fn registry_below_dataflow(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    if source.path.starts_with("crates/store/core/src/registry") {
        each_tokens(product_text(source).unwrap_or_default(), &["dataflow"], &mut |window| {
            if let [TokenTree::Ident(name), ..] = window
                && name == "dataflow"
            {
                found.push(format!(":{}: `registry` uses `dataflow`", name.span().start().line));
            }
        });
    }
    found
}

fn former_sets(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    if SET_FILES.iter().any(|file| source.path == Path::new(file)) {
        return found;
    }
    each_tokens(product_text(source).unwrap_or_default(), SET_TEXTS, &mut |window| {
        let [TokenTree::Literal(literal), ..] = window else { return };
        let text = literal.to_string();
        let text = text.trim_start_matches(['b', 'r', '#', '"']);
        if SET_TEXTS.iter().any(|known| text.starts_with(known)) {
            let line = literal.span().start().line;
            found.push(format!(":{line}: only {} may know {literal}", SET_FILES.join(", ")));
        }
    });
    found
}

/// Finds what could test for a feature level below the served ones. `core` keeps its constants for them private, which
/// leaves the lowest level, and levels that are given by number.
fn replayed_levels(source: &Source) -> Vec<String> {
    const SERVED_MIN: u8 = 12;
    let path = source.path.to_string_lossy();
    let mut found = Vec::new();
    let Some(product) = product_text(source).filter(|_| !path.starts_with("crates/store/storage/"))
    else {
        return found;
    };

    let is_replayed = |number: &str| number.parse().is_ok_and(|level: u8| level <= SERVED_MIN);
    let is_core = path.starts_with("crates/store/core/");
    each_tokens(product, &["Level"], &mut |window| {
        let Some(TokenTree::Ident(first)) = window.first() else { return };
        let words: Vec<_> = window.iter().take(8).map(word).collect();
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        let is_violation = match words[..] {
            ["pub", "const", name, ":", "Level", "=", "Level", number] => {
                name.starts_with("WITH_") && is_replayed(number)
            }
            ["Level", ":", ":", "OLDEST", ..] => !is_core,
            ["Level", ":", ":", "new", number, ..] => !is_core && is_replayed(number),
            _ => false,
        };
        if is_violation {
            let line = first.span().start().line;
            found.push(format!(
                ":{line}: only `core` and `storage` may know the feature levels up to {SERVED_MIN}"
            ));
        }
    });
    found
}

fn dataflow_imports(source: &Source) -> Vec<String> {
    let module = source.path.with_extension("");
    let is_in =
        |name: &&str| module.starts_with(format!("crates/cli/commands/src/commands/{name}"));
    let mut found = Vec::new();
    if !WITHOUT_DATAFLOW.iter().any(is_in) {
        return found;
    }
    each_tokens(&source.text, &["quorate_worker"], &mut |window| {
        if let [TokenTree::Ident(name), ..] = window
            && name == "quorate_worker"
        {
            let line = name.span().start().line;
            found.push(format!(":{line}: this command must not use the dataflow crate"));
        }
    });
    found
}

/// Returns a token as text, or the content of a pair of parentheses.
fn word(token: &TokenTree) -> String {
    match token {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Parenthesis => {
            group.stream().to_string()
        }
        TokenTree::Group(_) => String::new(),
        token => token.to_string(),
    }
}

fn system_calls(source: &Source) -> Vec<String> {
    let is_in = |name: &&str| source.path.starts_with(format!("crates/{name}/src"));
    let mut found = Vec::new();
    let is_portable = PORTABLE.iter().any(is_in);
    if source.test_only || !(is_portable || UNIX.iter().any(is_in)) {
        return found;
    }
    let modules = if is_portable { SYSTEM_MODULES } else { LINUX_MODULES };
    each_tokens(&source.text, modules, &mut |window| {
        if let [TokenTree::Ident(name), TokenTree::Punct(mark), ..] = window
            && mark.as_char() == ':'
            && modules.iter().any(|module| name == module)
        {
            found.push(format!(":{}: `{name}` belongs in `platform`", name.span().start().line));
        }
    });

    let product = source.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    for path in SYSTEM_PATHS {
        if product.contains(&format!("\"{path}/")) || product.contains(&format!("\"{path}\"")) {
            found.push(format!(": {path} belongs in `platform`"));
        }
    }
    // The exception is a method of hyper's connector, which `platform` does not know.
    if product.matches("target_os").count() > product.matches("set_tcp_user_timeout").count() {
        found.push(": code for one operating system belongs in `platform`".to_owned());
    }
    found
}

/// `wait_for` returns a read guard, which `select!` keeps during the handler even for the pattern `_`. A
/// handler that reads the channel again deadlocks if a sender arrives in between.
fn watch_guards(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    each_tokens(&source.text, &["wait_for"], &mut |window| {
        if let [
            TokenTree::Ident(name),
            _,
            TokenTree::Punct(one),
            TokenTree::Punct(two),
            handler,
            ..,
        ] = window
            && name == "wait_for"
            && [one.as_char(), two.as_char()] == ['=', '>']
            && !matches!(handler, TokenTree::Group(block) if block.stream().is_empty())
        {
            let line = name.span().start().line;
            found.push(format!(
                ":{line}: the handler holds the guard of `wait_for`: map it to a value"
            ));
        }
    });
    found
}

/// All source files below these folders.
pub(crate) fn load(root: &Path, folders: &[&str]) -> Vec<Source> {
    let mut paths = Vec::new();
    for folder in folders {
        collect(&root.join(folder), &mut paths);
    }
    paths.sort();
    let mut sources: Vec<Source> = paths.into_iter().map(|path| read(root, path)).collect();
    let test_files: BTreeSet<PathBuf> = sources.iter().flat_map(test_modules).collect();
    for source in &mut sources {
        // `tests.rs` and everything below `tests/` when `tests` is for tests only.
        let mut ancestors = source.path.ancestors();
        source.test_only = ancestors.any(|path| test_files.contains(&path.with_extension("")));
    }
    sources
}

fn collect(folder: &Path, paths: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a readable folder") {
        let path = entry.expect("a readable entry").path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            collect(&path, paths);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            paths.push(path);
        }
    }
}

fn read(root: &Path, path: PathBuf) -> Source {
    let text = fs::read_to_string(&path).expect("a readable source file");
    let file = syn::parse_file(&text)
        .unwrap_or_else(|error| panic!("{} does not parse: {error}", path.display()));
    let path = path.strip_prefix(root).expect("sources are below the root").to_path_buf();
    Source { path, text, file, test_only: false }
}

/// The files, without extension, of the modules that this one declares for tests only.
fn test_modules(source: &Source) -> Vec<PathBuf> {
    let stem = source.path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    let folder = source.path.parent().unwrap_or(Path::new(""));
    let folder = if ["lib", "main", "mod"].contains(&stem) {
        folder.to_path_buf()
    } else {
        folder.join(stem)
    };
    let declared = source.file.items.iter().filter_map(|item| match item {
        Item::Mod(ItemMod { attrs, ident, content: None, .. }) if is_test(attrs) => Some(ident),
        _ => None,
    });
    declared.map(|name| folder.join(name.to_string())).collect()
}

fn is_test(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| match &attribute.meta {
        Meta::List(list) if list.path.is_ident("cfg") => {
            list.tokens.clone().into_iter().any(|token| token.to_string() == "test")
        }
        _ => false,
    })
}

/// Calls back with the tokens from each position to the end of its group, in every nesting.
fn each_tokens(text: &str, words: &[&str], call: &mut dyn FnMut(&[TokenTree])) {
    // Lexing is slow, and finds nothing in a text without one of the words.
    if !words.iter().any(|word| text.contains(word)) {
        return;
    }
    let stream: TokenStream = text.parse().expect("syn has parsed this file");
    walk(stream, call);
}

fn walk(stream: TokenStream, call: &mut dyn FnMut(&[TokenTree])) {
    let tokens: Vec<TokenTree> = stream.into_iter().collect();
    for start in 0..tokens.len() {
        call(&tokens[start..]);
    }
    for token in tokens {
        if let TokenTree::Group(group) = token {
            walk(group.stream(), call);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: &str) -> Source {
        let file = syn::parse_file(text).unwrap();
        Source { path: PathBuf::from("a.rs"), text: text.to_owned(), file, test_only: false }
    }

    #[test]
    fn system_calls_are_found_in_portable_crates_only() {
        let text = "use std::os::linux::fs; fn f() { rustix::g(); read(\"/proc/self/stat\"); }";
        let found = |path: &str| system_calls(&Source { path: path.into(), ..source(text) }).len();
        assert_eq!(
            (found("crates/node/src/a.rs"), found("crates/support/platform/src/a.rs")),
            (3, 0)
        );
        assert_eq!(found("crates/worker/src/a.rs"), 2);
    }

    #[test]
    fn a_gate_on_a_replayed_level_is_found_outside_core_and_storage() {
        let found =
            |path: &str, text| replayed_levels(&Source { path: path.into(), ..source(text) }).len();
        let gates = "fn f() { a < Level::new(12); a == Level::OLDEST; a < Level::new(13); }";
        assert_eq!(found("crates/store/grpc/src/a.rs", gates), 2);
        assert_eq!(found("crates/store/core/src/a.rs", gates), 0);
        assert_eq!(found("crates/store/storage/src/a.rs", gates), 0);

        let constants = "pub const WITH_A: Level = Level(12); pub const WITH_B: Level = Level(13);
                         pub(crate) const WITH_C: Level = Level(7);";
        assert_eq!(found("crates/store/core/src/a.rs", constants), 1);
    }

    #[test]
    fn the_dataflow_crate_is_found_in_commands_that_must_not_use_it() {
        let found = |file: &str| {
            let path = format!("crates/cli/commands/src/commands/{file}").into();
            dataflow_imports(&Source { path, ..source("use quorate_worker::guard;") }).len()
        };
        assert_eq!(["lock.rs", "sidecar/mod.rs", "worker/run.rs"].map(found), [1, 1, 0]);
    }

    #[test]
    fn dataflow_in_the_registry_and_dummy_processes_elsewhere_are_found() {
        let text =
            "/// See `dataflow`.\nuse crate::{dataflow::A}; fn f() { format!(\"shard-{n}\"); }";
        let at = |path: &str| Source { path: path.into(), ..source(text) };
        assert_eq!(registry_below_dataflow(&at("crates/store/core/src/registry/a.rs")).len(), 1);
        assert_eq!(registry_below_dataflow(&at("crates/store/core/src/store/a.rs")).len(), 0);
        assert_eq!(former_sets(&at("crates/store/plan/src/a.rs")).len(), 1);
        assert_eq!(former_sets(&at(SET_FILES[0])).len(), 0);
    }

    #[test]
    fn a_macro_inside_a_macro_is_found_and_a_string_is_not() {
        let found = forbidden_macros(&source("//! x\nfn f() { vec![dbg!()]; \"dbg!()\"; }"));
        assert_eq!(found, [":2: dbg!"]);
    }

    #[test]
    fn a_handler_that_holds_a_watch_guard_is_found() {
        let found = |arm| watch_guards(&source(&format!("fn f() {{ select! {{ {arm} }} }}"))).len();
        assert_eq!(found("_ = a.wait_for(p) => g(),"), 1);
        assert_eq!(found("_ = a.wait_for(p) => {} () = a.wait_for(p).map(drop) => g(),"), 0);
    }

    #[test]
    fn inner_and_outer_allow_are_found_and_expect_is_not() {
        let text = "//! x\n#![allow(dead_code)]\n#[allow(unused)]\nfn f() {}\n#[expect(unused)]\nfn g() {}";
        assert_eq!(allow_attributes(&source(text)).len(), 2);
    }

    #[test]
    fn the_file_of_a_test_module_is_known() {
        let parent = source("#[cfg(test)]\nmod checks;\nmod other;");
        assert_eq!(test_modules(&parent), [PathBuf::from("a/checks")]);
    }
}
