//! Makes text safe for a terminal. All human-readable output passes through here: results, errors, notes and logs.
//!
//! Keys, labels, reasons and messages are written by other users. A control character in them could move the
//! cursor, rewrite earlier lines or set the clipboard, and a format character could reverse a line or hide
//! text. Both are shown as `·`.

use unicode_properties::{GeneralCategory, UnicodeGeneralCategory as _};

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

/// Returns whether a character affects the text around it instead of being drawn.
pub(super) fn is_control_or_format(c: char) -> bool {
    use GeneralCategory::{Control, Format, LineSeparator, ParagraphSeparator};

    if c.is_ascii() {
        return c.is_ascii_control();
    }
    matches!(c.general_category(), Control | Format | LineSeparator | ParagraphSeparator)
}

fn printable(c: char) -> char {
    // Emoji and several scripts are spelled with the two joiners, which move nothing.
    let is_joiner = matches!(c, '\u{200c}' | '\u{200d}');
    if is_control_or_format(c) && !is_joiner { '·' } else { c }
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

    #[test]
    fn direction_marks_and_invisible_characters_are_replaced() {
        for format in "\u{61c}\u{200e}\u{200f}\u{202a}\u{2069}\u{200b}\u{feff}\u{e0041}".chars() {
            assert_eq!(line(&format!("a{format}b")), "a·b", "{format:?}");
        }
    }
}
