//! gRPC message framing: a compression flag byte, the length, then the message.

use axum::body::Bytes;
use bytes::Buf as _;

/// Size of the frame header in bytes.
const HEAD: usize = 5;

/// Frames a message, uncompressed, as a request body. It is not copied if it has spare capacity.
pub(super) fn frame(mut message: Vec<u8>) -> Bytes {
    let length = u32::try_from(message.len()).expect("requests are limited to less than 4 GiB");
    message.reserve_exact(HEAD);
    message.splice(..0, [0].into_iter().chain(length.to_be_bytes()));
    message.into()
}

/// Splits a chunked body into messages. They are never compressed, since the gateway does not
/// request compression.
#[derive(Debug, Default)]
pub(super) struct Frames(Bytes);

impl Frames {
    /// Appends a chunk. In-process chunks hold whole messages, so they are not copied.
    pub(super) fn add(&mut self, piece: Bytes) {
        self.0 = if self.0.is_empty() { piece } else { [&self.0[..], &piece].concat().into() };
    }

    /// Returns the next message, or `None` if it is not complete yet.
    pub(super) fn next(&mut self) -> Option<Bytes> {
        let length = u32::from_be_bytes(self.0.get(1..HEAD)?.try_into().ok()?);
        let end = HEAD.checked_add(usize::try_from(length).ok()?)?;
        if self.0.len() < end {
            return None;
        }
        // An empty remainder must not keep the chunk's buffer alive.
        let mut whole =
            if self.0.len() == end { std::mem::take(&mut self.0) } else { self.0.split_to(end) };
        whole.advance(HEAD);
        Some(whole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_come_whole_from_pieces_of_any_size() {
        let body = ["one", "", "three"].map(|text| frame(text.into())).concat();
        for size in 1..=body.len() {
            let (mut frames, mut found) = (Frames::default(), Vec::new());
            for piece in body.chunks(size) {
                frames.add(Bytes::copy_from_slice(piece));
                found.extend(std::iter::from_fn(|| frames.next()));
            }
            assert_eq!(found, [b"one".as_slice(), b"", b"three"], "{size}");
        }
    }
}
