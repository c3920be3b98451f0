//! Finds and rewrites item paths in rendered signatures.

use std::collections::BTreeMap;

/// Maps each further path of an item to the one path that a snapshot uses for it.
pub(crate) type Aliases = BTreeMap<String, String>;

fn is_delimiter(letter: char) -> bool {
    !letter.is_alphanumeric() && !"_:#".contains(letter)
}

/// The item path that a word begins with, without a member: `a::b::C` in `a::b::C::field:`.
fn item_path(word: &str) -> &str {
    let word = word.trim_end_matches(is_delimiter).trim_end_matches(':');
    let name = word.find(char::is_uppercase).unwrap_or(word.len());
    word[name..].find("::").map_or(word, |length| &word[..name + length])
}

/// The first item of this project that a line mentions.
pub(crate) fn first_item(line: &str) -> Option<&str> {
    let is_ours = |word: &&str| word.starts_with("quorate") || word.starts_with("internal::");
    line.split(is_delimiter).find(is_ours).map(item_path)
}

/// Replaces every alias in a line with its item's primary path.
pub(crate) fn resolve(line: &str, aliases: &Aliases) -> String {
    let words = line.split_inclusive(is_delimiter).map(|word| {
        let path = item_path(word);
        format!("{}{}", aliases.get(path).map_or(path, String::as_str), &word[path.len()..])
    });
    words.collect()
}

/// Drops the modules from a third-party path: they are often private, and change between versions.
pub(crate) fn shorten(path: &[String]) -> String {
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    match path[..] {
        ["core" | "alloc" | "std", module @ ("io" | "fmt"), .., name] => {
            format!("{module}::{name}")
        }
        ["core" | "alloc" | "std", .., name] => name.to_owned(),
        [library, .., name] => format!("{library}::{name}"),
        _ => path.concat(),
    }
}
