//! The list that `shards sync` reads: one name per line. Pure.
//!
//! Almost any text is a valid name, so a list in another format would be accepted, and would replace shards that are in use with
//! misspelled ones. A line that looks like such a mistake is therefore refused. It is never repaired, since it may also be meant.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, PartitionId,
    base::text_file::{self, NotText},
    internal::invisible_character,
};
use serde::de::IgnoredAny;

/// Line beginnings that belong to other formats.
const FOREIGN_STARTS: [(&str, &str); 6] = [
    ("\"", "it begins with a quote, as in CSV or JSON"),
    ("'", "it begins with a quote"),
    ("# ", "it looks like a comment"),
    ("- ", "it looks like an item of YAML or Markdown"),
    ("```", "it looks like a code fence of Markdown"),
    ("sep=", "it looks like the first line of a CSV file"),
];

/// How lines become names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lines {
    /// They are trimmed, and likely mistakes are refused.
    Checked,
    /// Each is a name as it is.
    Verbatim,
}

impl Lines {
    pub(super) fn new(is_verbatim: bool) -> Self {
        if is_verbatim { Self::Verbatim } else { Self::Checked }
    }
}

/// The content of a list.
#[derive(Debug)]
pub(super) struct List {
    pub(super) names: BTreeSet<String>,
    /// The lines that had spaces around them, as they were, with their numbers.
    pub(super) trimmed: BTreeMap<String, usize>,
}

/// Why a list is refused.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BadLine {
    /// The line's number, from 1.
    pub(super) number: usize,
    pub(super) cause: String,
    /// Whether [`Lines::Verbatim`] would accept the line.
    pub(super) is_valid_name: bool,
}

/// Returns the names in a list of the shards of `set`. Empty lines are skipped.
pub(super) fn parse(set: &Name, bytes: Vec<u8>, mode: Lines) -> Result<List, BadLine> {
    let text = text_file::decode(bytes).map_err(|NotText { before, rule }| BadLine {
        number: split_lines(&before).count(),
        cause: rule.to_owned(),
        is_valid_name: false,
    })?;
    let lines = || {
        let all = split_lines(&text).map(|it| if mode == Lines::Checked { it.trim() } else { it });
        all.zip(1..).filter(|(line, _)| !line.is_empty())
    };

    let is_json = starts_with_json(&text);
    let with_separator = lines().filter(|(line, _)| has_separator(line)).count();
    let is_table = 2 * with_separator > lines().count();
    let doubt = |line: &str| match mode {
        Lines::Verbatim => None,
        Lines::Checked if is_json => Some("the list looks like JSON".to_owned()),
        Lines::Checked if line.contains('\t') => Some("it has a tab, as in a table".to_owned()),
        Lines::Checked if is_table && has_separator(line) => {
            Some("most lines have a comma or semicolon, as in a CSV file".to_owned())
        }
        Lines::Checked => looks_like_id(set, line).or_else(|| likely_mistake(line)),
    };

    let mut names = BTreeSet::new();
    for (line, number) in lines() {
        let fault = PartitionId::named(set.clone(), line).err();
        let is_valid_name = fault.is_none();
        if let Some(cause) = doubt(line).or(fault.map(|rule| format!("a name {rule}"))) {
            return Err(BadLine { number, cause, is_valid_name });
        }
        names.insert(line.to_owned());
    }

    let mut trimmed = BTreeMap::new();
    for (line, number) in split_lines(&text).zip(1..) {
        if mode == Lines::Checked && line.trim() != line {
            trimmed.insert(line.to_owned(), number);
        }
    }
    Ok(List { names, trimmed })
}

/// Says so if a name looks like the id of a shard, as commands print it.
pub(super) fn looks_like_id(set: &Name, name: &str) -> Option<String> {
    let is_id = name.strip_prefix(set.as_str()).is_some_and(|rest| rest.starts_with('/'));
    is_id.then(|| format!("it looks like an id; leave out `{set}/`"))
}

/// Recognizes the rules and the footer that SQL clients print around a result: `----`, `+----+`, `(2 rows)`.
fn is_table_frame(line: &str) -> bool {
    let is_rule = line.contains("--") && line.chars().all(|it| "-+|: ".contains(it));
    let is_drawn = line.chars().all(|it| matches!(it, '\u{2500}'..='\u{257f}'));
    let footer = line.strip_prefix('(').and_then(|rest| rest.split_once(" row"));
    is_rule || is_drawn || footer.is_some_and(|(count, _)| count.parse::<u64>().is_ok())
}

/// Splits at CR LF, LF and CR.
fn split_lines(text: &str) -> impl Iterator<Item = &str> {
    text.split("\r\n").flat_map(|part| part.split(['\n', '\r']))
}

fn starts_with_json(text: &str) -> bool {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    if !text.trim_start().starts_with(['[', '{']) || !matches!(values.next(), Some(Ok(_))) {
        return false;
    }
    // `[1] acme` is a name.
    let rest = text.get(values.byte_offset()..).unwrap_or_default();
    split_lines(rest).next().is_none_or(|rest| rest.trim().is_empty())
}

fn has_separator(line: &str) -> bool {
    line.contains([',', ';'])
}

/// Says why a line is probably not the name that its author sees or means.
fn likely_mistake(line: &str) -> Option<String> {
    if let Some((_, cause)) = FOREIGN_STARTS.iter().find(|(start, _)| line.starts_with(start)) {
        return Some((*cause).to_owned());
    }
    if is_table_frame(line) {
        return Some("it looks like the frame of a table; export only the values, as `psql -At` and `mysql -N -B` do".to_owned());
    }
    if line.is_ascii() {
        return None;
    }
    if line.contains(char::REPLACEMENT_CHARACTER) {
        return Some("it has U+FFFD, which a conversion from the wrong encoding leaves".to_owned());
    }

    let mut chars: Vec<char> = line.chars().collect();
    for at in 1..chars.len() {
        let follows_ascii = chars[at - 1].is_ascii();
        match chars[at] {
            '\u{300}'..='\u{36f}' if follows_ascii => {
                return Some(format!(
                    "column {} has an accent as a separate character, which makes another name; convert the list to Unicode NFC",
                    at + 1
                ));
            }
            // Joiners are part of the spelling of Persian and Indic words, and of emoji.
            '\u{200c}' | '\u{200d}' if !follows_ascii => chars[at] = '_',
            _ => {}
        }
    }
    invisible_character(&String::from_iter(chars), 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: impl Into<Vec<u8>>, mode: Lines) -> Result<Vec<String>, BadLine> {
        parse(&Name::new("a").unwrap(), bytes.into(), mode).map(|list| Vec::from_iter(list.names))
    }

    #[test]
    fn every_way_to_save_a_list_gives_the_same_names() {
        let utf16 = "\u{feff}42\r\na b\r\ngröße\r\n".encode_utf16().flat_map(u16::to_le_bytes);
        for bytes in [
            utf16.collect::<Vec<u8>>(),
            "42\na b\ngröße".into(),
            "\u{feff}42\ra b\r\ngröße\n".into(),
            "\n größe\u{a0}\n  \n42\t\na b\n42\n\n".into(),
        ] {
            assert_eq!(read(bytes, Lines::Checked).unwrap(), ["42", "a b", "größe"]);
        }
    }

    #[test]
    fn unusual_names_need_no_option() {
        let names =
            ["[1] a", "#general", "-x", "Acme, Inc.", "a->b", "<b>", "{id}", "👩\u{200d}🔧"];
        assert_eq!(read(names.join("\n"), Lines::Checked).unwrap().len(), names.len());
    }

    #[test]
    fn a_likely_mistake_is_refused_with_its_line_unless_verbatim() {
        for (text, number, cause) in [
            ("\n[\n  \"a\"\n]", 2, "JSON"),
            ("{\"id\":1}\n{\"id\":2}\n", 1, "JSON"),
            ("Tenants\nid,plan\na,gold\n", 2, "CSV"),
            ("a\r\n\"b\"\r\n", 2, "quote"),
            (" id\n----\n x\n(1 row)\n", 2, "table"),
            ("+----+\n| id |\n", 1, "table"),
            ("x\ny\n(2 rows)", 3, "table"),
            ("x\na/y", 2, "leave out `a/`"),
            ("# tenants\na", 1, "comment"),
            ("a\r\u{feff}b", 2, "U+FEFF"),
            ("a\u{200d}b", 1, "U+200D"),
            ("a\u{a0}b", 1, "no-break space"),
            ("gro\u{308}ße", 1, "NFC"),
            ("gr\u{fffd}e", 1, "encoding"),
        ] {
            let bad = read(text, Lines::Checked).unwrap_err();
            assert!(bad.number == number && bad.cause.contains(cause), "{text:?}: {bad:?}");
            assert!(bad.is_valid_name && read(text, Lines::Verbatim).is_ok(), "{text:?}");
        }
        assert_eq!(read(" a \r\n\n", Lines::Verbatim).unwrap(), [" a "]);
    }

    #[test]
    fn an_invalid_name_is_always_refused_with_its_line() {
        let long = format!("a\n{}", "x".repeat(256));
        for bytes in [&b"a\r\ngr\xf6\xdfe"[..], b"a\nb\0", b"a\nb\tc", long.as_bytes()] {
            for mode in [Lines::Checked, Lines::Verbatim] {
                let bad = read(bytes, mode).unwrap_err();
                assert!(bad.number == 2 && !bad.is_valid_name, "{bad:?}");
            }
        }
    }
}
