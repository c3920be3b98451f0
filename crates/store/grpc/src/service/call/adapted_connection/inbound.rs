//! Follows the HTTP/2 frames that a client sends (RFC 9113), to find its requests. No IO.
//!
//! Invariant: bytes leave in their order and number. Whatever is malformed is left to the server.

use bytes::BytesMut;
use quorate_platform::log;

use super::authority;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEAD_BYTES: usize = 9;
/// The server's maximum frame size.
pub(super) const FRAME_BYTES_MAX: usize = 16 << 10;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Preface,
    BeforeRequest,
    /// The first request had an invalid authority, so any later one may repeat it.
    Repairing,
    Transparent,
}

/// The bytes that have arrived, and that the server has not read yet.
#[derive(Debug, Default)]
pub(super) struct Inbound {
    phase: Phase,
    buffer: BytesMut,
    /// Where the next frame to inspect begins. It may be beyond the buffer.
    next: usize,
}

impl Inbound {
    /// Whether all further bytes can bypass this buffer.
    pub(super) fn is_finished(&self) -> bool {
        self.phase == Phase::Transparent && self.buffer.is_empty()
    }

    /// Whether the client has sent no more than a handshake.
    pub(super) fn is_handshake(&self) -> bool {
        matches!(self.phase, Phase::Preface | Phase::BeforeRequest)
            && self.buffer.len() < FRAME_BYTES_MAX
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
        if self.phase == Phase::Preface {
            if self.buffer.starts_with(PREFACE) {
                (self.phase, self.next) = (Phase::BeforeRequest, PREFACE.len());
            } else if !PREFACE.starts_with(&self.buffer) {
                self.phase = Phase::Transparent;
            }
        }
        while matches!(self.phase, Phase::BeforeRequest | Phase::Repairing)
            && let Some(length) = self.inspect()
        {
            self.next += HEAD_BYTES + length;
        }
        if self.phase == Phase::Transparent {
            self.next = self.buffer.len();
        }
    }

    /// Removes up to `max` bytes that need no more inspection.
    pub(super) fn pop(&mut self, max: usize) -> BytesMut {
        let count = self.next.min(self.buffer.len()).min(max);
        self.next -= count;
        if count == self.buffer.len() {
            return std::mem::take(&mut self.buffer);
        }
        self.buffer.split_to(count)
    }

    /// Returns the length of the next frame, or `None` if more of it must arrive first.
    fn inspect(&mut self) -> Option<usize> {
        let (head, rest) = self.buffer.get_mut(self.next..)?.split_first_chunk_mut()?;
        let [high, middle, low, kind, flags, ..]: [u8; HEAD_BYTES] = *head;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if kind != HEADERS || length > FRAME_BYTES_MAX {
            return Some(length);
        }
        // Pseudo-headers come first, so neither padding nor a CONTINUATION frame matters.
        let start = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
        match rest.get_mut(..length)?.get_mut(start..).and_then(authority::repair) {
            _ if self.phase == Phase::Repairing => {}
            Some(authority) => {
                log::debug!(?authority, "ignoring a client's invalid :authority");
                self.phase = Phase::Repairing;
            }
            None => self.phase = Phase::Transparent,
        }
        Some(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, payload.len().try_into().unwrap(), kind, flags, 0, 0, 0, 1], payload].concat()
    }

    fn connection(authority: &[u8; 7]) -> Vec<u8> {
        let block = [&b"\x83\x41\x07"[..], authority].concat();
        let frames = [
            frame(4, 0, b""),
            frame(HEADERS, 4, &block),
            frame(0, 0, &frame(HEADERS, 4, b"\x41\x07a:1,b:2")),
            frame(HEADERS, 4, b"\x83\xbe"),
            frame(HEADERS, PADDED | PRIORITY, &[b"\x01\0\0\0\0\x10", &block[..], b"\0"].concat()),
        ];
        [PREFACE, &frames.concat()].concat()
    }

    #[test]
    fn only_authorities_change_however_the_bytes_arrive() {
        let http1 = b"POST / HTTP/1.1\r\n".to_vec();
        for (sent, expected) in [
            (connection(b"a:1,b:2"), connection(b"!!!!!!!")),
            (connection(b"host:80"), connection(b"host:80")),
            (http1.clone(), http1),
        ] {
            for size in 1..=sent.len() {
                let (mut inbound, mut read) = (Inbound::default(), Vec::new());
                for chunk in sent.chunks(size) {
                    inbound.push(chunk);
                    read.extend(inbound.pop(10));
                }
                read.extend(inbound.pop(usize::MAX));
                assert_eq!((&read, inbound.is_finished()), (&expected, sent == expected));
            }
        }
    }

    #[test]
    fn a_handshake_is_bounded() {
        let mut inbound = Inbound::default();
        inbound.push(&[PREFACE, &frame(4, 0, b"")].concat());
        assert!(inbound.is_handshake());
        inbound.push(&frame(4, 0, b"").repeat(2_000));
        assert!(!inbound.is_handshake());
    }
}
