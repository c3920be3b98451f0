//! Decoding of text files as editors and spreadsheets save them.
//!
//! UTF-8 with or without a byte order mark, and UTF-16 with one. The mark is not part of the text.
//! Pure: bytes in, text out.
//!
//! `encoding_rs` reads the mark and decodes. It would return UTF-16 without a mark as text with NULs, which a parser rejects
//! without naming the cause, and it would keep the second mark of a file that was converted twice.

use encoding_rs::UTF_8;

/// The error for bytes that are not text in a supported encoding.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{rule}")]
pub struct NotText {
    /// The text that was decoded before the first invalid byte.
    pub before: String,
    /// What is wrong, and how to fix it.
    pub rule: &'static str,
}

const NOT_UTF8: &str = "not UTF-8 text; save the file as UTF-8";
const HALF: &str = "corrupt UTF-16 text; save the file as UTF-8";
const UNMARKED: &str = "looks like UTF-16 without a byte order mark; save the file as UTF-8";

/// Decodes a file's bytes, and strips any byte order mark.
///
/// ```
/// let saved = b"\xff\xfeh\0i\0".to_vec(); // UTF-16, as some editors call "Unicode"
/// assert_eq!(quorate_core::base::text_file::decode(saved).as_deref(), Ok("hi"));
/// ```
///
/// # Errors
/// Fails with [`NotText`], which holds the text before the first invalid byte.
pub fn decode(bytes: Vec<u8>) -> Result<String, NotText> {
    if matches!(bytes[..], [0, 1..=255, ..] | [1..=255, 0, ..]) {
        return Err(NotText { before: String::new(), rule: UNMARKED });
    }

    let (text, encoding, is_malformed) = UTF_8.decode(&bytes);
    if is_malformed {
        let before = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default().to_owned();
        return Err(NotText { before, rule: if encoding == UTF_8 { NOT_UTF8 } else { HALF } });
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_save_gives_the_same_text() {
        let text = "a = \"é𝄞\"\r\n";
        let le = text.encode_utf16().flat_map(u16::to_le_bytes);
        let be = text.encode_utf16().flat_map(u16::to_be_bytes);
        for bytes in [
            text.as_bytes().to_vec(),
            ["\u{feff}", text].concat().into_bytes(),
            ["\u{feff}\u{feff}", text].concat().into_bytes(),
            [0xff, 0xfe].into_iter().chain(le).collect(),
            [0xfe, 0xff].into_iter().chain(be).collect(),
        ] {
            assert_eq!(decode(bytes).as_deref(), Ok(text));
        }
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
        assert_eq!(decode(b"a".to_vec()).as_deref(), Ok("a"));
    }

    #[test]
    fn what_is_no_text_is_named() {
        let refused = |bytes: &[u8]| {
            let NotText { before, rule } = decode(bytes.to_vec()).unwrap_err();
            (before, rule)
        };
        assert_eq!(refused(b"ab\xff"), ("ab".into(), NOT_UTF8));
        assert_eq!(refused(b"a\0b\0"), (String::new(), UNMARKED));
        assert_eq!(refused(b"\0a\0b"), (String::new(), UNMARKED));
        assert_eq!(refused(b"\xff\xfea\0b"), ("a".into(), HALF));
        assert_eq!(refused(b"\xff\xfea\0\0\xd8"), ("a".into(), HALF));
    }
}
