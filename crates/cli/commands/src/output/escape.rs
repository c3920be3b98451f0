//! Makes text safe for a terminal. All human-readable output passes through here: results, errors, notes and logs.
//!
//! Keys, labels, reasons and messages are written by other users. A control character in them could move the
//! cursor, rewrite earlier lines or set the clipboard, so it is shown as `·`. One character replaces one, which keeps
//! columns aligned.

/// Escapes text that must stay on one line: line breaks and tabs are replaced too.
pub(crate) fn line(text: &str) -> String {
    // Every log line passes here, and most need nothing.
    if is_plain(text) {
        return text.to_owned();
    }
    text.chars().map(printable).collect()
}

/// Returns whether text has only printable ASCII characters, which need no escaping.
pub(super) fn is_plain(text: &str) -> bool {
    text.bytes().all(|it| matches!(it, b' '..=b'~'))
}

/// Escapes text, but keeps its line breaks and tabs.
pub(crate) fn lines(text: &str) -> String {
    text.chars().map(|c| if matches!(c, '\n' | '\t') { c } else { printable(c) }).collect()
}

fn printable(c: char) -> char {
    // Unicode's line and paragraph separators, and its bidirectional overrides and isolates.
    let changes_layout = matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if c.is_control() || changes_layout { '·' } else { c }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_replaced_and_other_text_is_kept() {
        let controls = "\0\x07\x08\r\x1b\x7f\u{85}\u{9b}\u{2028}\u{202e}\u{2066}";
        assert_eq!(lines(controls), "·".repeat(controls.chars().count()));
        assert_eq!(line("a\tb\nc"), "a·b·c");
        assert_eq!(lines("a\tb\nc"), "a\tb\nc");
        let text = "größer 日本語 עברית 👩\u{200d}💻 \\x1b";
        assert_eq!(line(text), text);
    }
}
