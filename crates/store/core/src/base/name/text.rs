//! The text of a name. A short one is inline, so that parsing, cloning and comparing an id touch no other memory.
//!
//! Nearly every type contains a name, so this one must have no lifetime in it, not even the `&'static str` of `SmolStr`.
//! The compiler does not cache that such types are `Send`, which triples the compile time of the services.

use std::{
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

/// With the length and the tag, this fills three words.
const INLINE_BYTES_MAX: usize = 22;

/// Compares, hashes and prints like its `str`. Invariant: what fits is inline, and padded with zeros.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Text {
    Inline { bytes: [u8; INLINE_BYTES_MAX], len: u8 },
    Shared(Arc<str>),
}

impl Text {
    /// Copies a text, which must be ASCII.
    pub(super) fn new(text: &[u8]) -> Self {
        match u8::try_from(text.len()) {
            Ok(len) if text.len() <= INLINE_BYTES_MAX => {
                let mut bytes = [0; INLINE_BYTES_MAX];
                bytes[..text.len()].copy_from_slice(text);
                Self::Inline { bytes, len }
            }
            _ => Self::Shared(ascii(text).into()),
        }
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Inline { bytes, len } => &bytes[..usize::from(*len)],
            Self::Shared(text) => text.as_bytes(),
        }
    }

    pub(super) fn as_str(&self) -> &str {
        match self {
            Self::Inline { .. } => ascii(self.as_bytes()),
            Self::Shared(text) => text,
        }
    }
}

impl Ord for Text {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl PartialOrd for Text {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Text {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.as_str().hash(hasher);
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

fn ascii(text: &[u8]) -> &str {
    str::from_utf8(text).expect("a name is ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_any_length_behave_like_strings() {
        let lengths = (0..2 * INLINE_BYTES_MAX).chain([255, 256]);
        let texts: Vec<_> =
            lengths.flat_map(|len| ["-", "a", "z"].map(|end| "a".repeat(len) + end)).collect();
        let text = |it: &String| Text::new(it.as_bytes());
        for one in &texts {
            assert_eq!(format!("{:?}", text(one)), format!("{one:?}"));
            for other in &texts {
                assert_eq!(text(one).cmp(&text(other)), one.cmp(other));
                assert_eq!(text(one) == text(other), one == other);
            }
        }
    }
}
