//! Formats values for table cells and messages.

use std::fmt::Display;

use quorate_core::{Resources, internal::invisible_character};

use super::escape;

/// The maximum width of a value in a table, in characters.
const CELL_CHARS_MAX: usize = 64;

/// Formats bytes as an untruncated cell without control characters. Invalid UTF-8 is shown as a
/// byte count.
pub(crate) fn cell(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => escape::line(text),
        Err(_) => format!("<{} bytes>", bytes.len()),
    }
}

/// Formats bytes as a cell, truncated if long.
pub(crate) fn short_cell(bytes: &[u8]) -> String {
    let Ok(text) = std::str::from_utf8(bytes) else { return cell(bytes) };
    // A value can have a megabyte, so only the part that is shown is escaped.
    escape::line(&shorten(text))
}

/// Truncates text to `CELL_CHARS_MAX` characters, ending in an ellipsis.
pub(crate) fn shorten(text: &str) -> String {
    let mut from_last = text.char_indices().skip(CELL_CHARS_MAX - 1);
    match (from_last.next(), from_last.next()) {
        (Some((last, _)), Some(_)) => [&text[..last], "…"].concat(),
        _ => text.to_owned(),
    }
}

/// Formats the id of a partition. It is quoted and escaped if it could be mistaken for another.
pub(crate) fn id(id: &str) -> String {
    let name = id.split_once('/').map_or(id, |(_, name)| name);
    let has_invisible =
        name.contains(escape::is_control_or_format) || invisible_character(name, 0).is_some();
    if name.trim() != name || has_invisible {
        return format!("{id:?}");
    }
    id.to_owned()
}

/// Formats the fencing token of a row's epoch, or a dash.
pub(crate) fn token(epoch: Option<&str>) -> String {
    or_dash(epoch.and_then(quorate_core::Epoch::parse).map(|epoch| epoch.token()))
}

/// Formats a number with its noun: `1 key`, `2 keys`, `2 processes`.
pub(crate) fn count(number: u64, noun: &str) -> String {
    let ending = match number {
        1 => "",
        _ if noun.ends_with('s') => "es",
        _ => "s",
    };
    format!("{number} {noun}{ending}")
}

/// Formats a job as `USER@HOST PROGRAM`, without the parts that are unknown.
pub(crate) fn job(user: &str, host: &str, program: &str) -> String {
    let at = if user.is_empty() || host.is_empty() { "" } else { "@" };
    format!("{user}{at}{host} {program}").trim().to_owned()
}

/// Formats a value, or a dash if it is absent.
pub(crate) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Returns the text, or a dash if it is empty.
pub(super) fn dash_if_empty(text: &str) -> String {
    or_dash((!text.is_empty()).then_some(text))
}

/// Formats names with their values, such as `cpu=4 gpu=1`.
pub(super) fn pairs(all: impl IntoIterator<Item = (impl Display, impl Display)>) -> String {
    let parts: Vec<_> = all.into_iter().map(|(name, value)| format!("{name}={value}")).collect();
    parts.join(" ")
}

/// Formats amounts of resources, or a dash if there are none.
pub(super) fn amounts(resources: &Resources) -> String {
    dash_if_empty(&pairs(resources.iter()))
}

/// Formats parts per million, such as `33.3%`.
pub(super) fn percent(ppm: u64) -> String {
    format!("{}.{}%", ppm / 10_000, ppm % 10_000 / 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_one_line_of_bounded_width() {
        assert_eq!(cell(b"a\tb\nc\x1b[31m"), "a·b·c·[31m");
        assert_eq!(cell(&[0xff, 0xfe]), "<2 bytes>");
        let long = short_cell("ä".repeat(1000).as_bytes());
        assert_eq!(long.chars().count(), CELL_CHARS_MAX);
        assert!(long.ends_with('…'));
        assert_eq!(short_cell(b"short"), "short");
    }

    #[test]
    fn an_id_with_a_format_character_is_quoted_and_names_it() {
        assert_eq!(id("s/a\u{202e}b"), r#""s/a\u{202e}b""#);
        assert_eq!(id("s/a\u{61c}\u{2066}"), r#""s/a\u{61c}\u{2066}""#);
        assert_eq!(id("s/日本 a·b"), "s/日本 a·b");
    }
}
