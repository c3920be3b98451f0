//! Replaces an invalid `:authority` in an HPACK header block (RFC 7541). No IO.
//!
//! The value is overwritten in place, so no frame changes its length. It never grows when decoded,
//! so the server's dynamic table keeps every entry that the client's has, at the same index.

use std::borrow::Cow;

use http::uri::Authority;

/// Valid in an authority but in no host name, so the result passes no check of `Host` or `Origin`.
const FILLER: u8 = b'!';
/// The index of `:authority` in the static table.
const AUTHORITY_INDEX: usize = 1;
const HUFFMAN_FLAG: u8 = 0x80;
/// The symbols of the canonical Huffman code (appendix B), by code length from 1 bit. Longer codes
/// occur in no address.
const SYMBOLS: [&[u8]; 15] = [
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
];

/// Overwrites the block's authority if it is an invalid literal, and returns what it was.
pub(super) fn repair(block: &mut [u8]) -> Option<String> {
    let mut rest = find(block)?;
    let start = block.len() - rest.len();
    let value = Literal::take(&mut rest)?;
    let (text, length, end) = (value.decode()?, value.bytes.len(), block.len() - rest.len());
    if text.len() < length || Authority::try_from(&*text).is_ok() {
        return None;
    }
    let text = String::from_utf8_lossy(&text).into_owned();
    block[start] &= !HUFFMAN_FLAG;
    block[end - length..end].fill(FILLER);
    Some(text)
}

/// Returns the rest of the block, from the literal value of `:authority`.
fn find(mut rest: &[u8]) -> Option<&[u8]> {
    loop {
        let (mask, has_value) = match rest.first()? {
            0x80.. => (0x7f, false), // An indexed field.
            0x40.. => (0x3f, true),  // A literal that enters the table.
            0x20.. => (0x1f, false), // A new size of the table.
            _ => (0x0f, true),
        };
        let is_authority = match take_integer(&mut rest, mask)? {
            _ if !has_value => continue,
            0 => *Literal::take(&mut rest)?.decode()? == *b":authority",
            index => index == AUTHORITY_INDEX,
        };
        if is_authority {
            return Some(rest);
        }
        Literal::take(&mut rest)?;
    }
}

/// Reads an integer that begins in the `mask` bits of the first byte (section 5.1).
fn take_integer(rest: &mut &[u8], mask: u8) -> Option<usize> {
    let mut value = usize::from(rest.split_off_first()? & mask);
    if value < usize::from(mask) {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = rest.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// An encoded string (section 5.2).
struct Literal<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl<'a> Literal<'a> {
    fn take(rest: &mut &'a [u8]) -> Option<Self> {
        let is_huffman = rest.first()? & HUFFMAN_FLAG != 0;
        let length = take_integer(rest, !HUFFMAN_FLAG)?;
        Some(Self { bytes: rest.split_off(..length)?, is_huffman })
    }

    fn decode(&self) -> Option<Cow<'a, [u8]>> {
        if !self.is_huffman {
            return Some(self.bytes.into());
        }
        // `rank` is the position of the code so far among those of its length.
        let (mut text, mut length, mut rank) = (Vec::new(), 0, 0);
        for bit in self.bytes.iter().flat_map(|byte| (0..8).rev().map(move |at| byte >> at & 1)) {
            let symbols = SYMBOLS.get(length)?;
            rank = 2 * rank + usize::from(bit);
            (length, rank) = match symbols.get(rank) {
                Some(symbol) => {
                    text.push(*symbol);
                    (0, 0)
                }
                None => (length + 1, rank - symbols.len()),
            };
        }
        Some(text.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encoded by Python's hpack: a table size, `:method`, `:path`, `:authority` and `te`.
    const LIST: &[u8] = b"\x3f\xc9\x07\x83\x44\x82\x60\x7f\x41\x9a\xff\xa3\x54\x64\x98\x74\x51\xea\
        \x0f\xfd\xce\x94\xd7\x71\x86\x07\x70\x3f\x7f\xab\x46\xb9\x2e\x0b\xff\x9f\
        \x40\x82\x49\x7f\x81\xf3";
    /// Likewise: only the authority `[::1]:2379`.
    const ADDRESS: &[u8] = b"\x41\x8a\xff\xdd\xcb\x81\xff\xe5\xc1\x32\xeb\xff";

    #[test]
    fn only_an_invalid_authority_is_replaced() {
        let mut list = LIST.to_vec();
        assert_eq!(repair(&mut list).unwrap(), "#initially=[http://a:1;Z-b.c:2]");
        let value = Literal::take(&mut find(&list).unwrap()).unwrap().decode().unwrap();
        assert!(value.iter().all(|it| *it == FILLER) && Authority::try_from(&*value).is_ok());
        assert_eq!(repair(&mut ADDRESS.to_vec()), None);

        let long = |value: &[u8]| [b"\x40\x0a:authority\x7f\x49", value, b"\x83"].concat();
        let mut block = long(&b"a:1,".repeat(50));
        repair(&mut block).unwrap();
        assert_eq!(block, long(&[FILLER; 200]));
    }

    #[test]
    fn a_corrupt_block_causes_no_panic() {
        for at in 0..LIST.len() {
            repair(&mut LIST[..at].to_vec());
            for byte in 0..=u8::MAX {
                repair(&mut [&LIST[..at], &[byte], &LIST[at + 1..]].concat());
            }
        }
    }
}
