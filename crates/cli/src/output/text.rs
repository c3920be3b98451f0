//! Text for tables: on one line, and cut when it is long.

use super::escape;

/// The widest a value gets in a table, in characters.
const CELL_CHARS_MAX: usize = 64;

/// Bytes for a table's cell: whole, without control characters.
pub(crate) fn cell(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => escape::line(text),
        Err(_) => format!("<{} bytes>", bytes.len()),
    }
}

/// Bytes for a table's cell, cut when they are long.
pub(crate) fn short_cell(bytes: &[u8]) -> String {
    shorten(&cell(bytes))
}

/// Text for a table's cell, cut when it is long.
pub(crate) fn shorten(text: &str) -> String {
    if text.chars().count() <= CELL_CHARS_MAX {
        return text.to_owned();
    }
    let head: String = text.chars().take(CELL_CHARS_MAX - 1).collect();
    format!("{head}…")
}

/// A number with its noun: `1 key`, `2 keys`, `2 processes`.
pub(crate) fn count(number: u64, noun: &str) -> String {
    let ending = match number {
        1 => "",
        _ if noun.ends_with('s') => "es",
        _ => "s",
    };
    format!("{number} {noun}{ending}")
}

/// What may be absent, as a cell.
pub(crate) fn or_dash(text: Option<&str>) -> String {
    text.unwrap_or("-").to_owned()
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
}
