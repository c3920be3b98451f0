//! Decoding of text files as editors and spreadsheets save them.
//!
//! UTF-8 with or without a byte order mark, and UTF-16 with one. The mark is not part of the text.
//! Pure: bytes in, text out.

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
    let mut text = characters(bytes)?;
    // A file that was converted twice has two byte order marks.
    let marks = text.len() - text.trim_start_matches('\u{feff}').len();
    text.drain(..marks);
    Ok(text)
}

fn characters(bytes: Vec<u8>) -> Result<String, NotText> {
    match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [first, second, ..] if (*first == 0) != (*second == 0) => {
            Err(NotText { before: String::new(), rule: UNMARKED })
        }
        _ => utf8(bytes),
    }
}

fn utf8(bytes: Vec<u8>) -> Result<String, NotText> {
    String::from_utf8(bytes).map_err(|error| {
        let valid = error.as_bytes().get(..error.utf8_error().valid_up_to()).unwrap_or_default();
        NotText { before: String::from_utf8_lossy(valid).into_owned(), rule: NOT_UTF8 }
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        match character {
            Ok(character) => text.push(character),
            Err(_) => return Err(NotText { before: text, rule: HALF }),
        }
    }
    if rest.is_empty() { Ok(text) } else { Err(NotText { before: text, rule: HALF }) }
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
