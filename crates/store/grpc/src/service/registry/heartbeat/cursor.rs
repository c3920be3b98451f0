//! The cursor of a heartbeat, which carries all that one call must know of the previous one. Pure.
//!
//! It is no secret, and grants nothing: the caller must still own the session that it names.

use quorate_core::{ClusterId, RestoreEpoch, Revision, SessionId, digest};
use quorate_proto::ConvertError;

/// Where a worker stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cursor {
    /// Another cluster may have a session with the same id.
    pub(super) cluster: ClusterId,
    pub(super) session: SessionId,
    /// The revision of the last response.
    pub(super) revision: Revision,
    /// The digest of the shards that the last response listed.
    pub(super) shards: u64,
    /// When the last response was sent, by its coordinator's wall clock. It only shortens a wait.
    pub(super) sent_ms: u64,
}

impl Cursor {
    /// Encodes the cursor for the worker whose constant fields have the digest `worker`.
    pub(super) fn text(&self, worker: u64) -> String {
        let numbers = [
            self.cluster.get(),
            self.session.restore.get(),
            self.session.revision.get(),
            self.revision.get(),
            self.shards,
            self.sent_ms,
        ];
        let checksum = digest(&(numbers, worker));
        let parts: Vec<_> =
            numbers.iter().chain([&checksum]).map(|part| format!("{part:x}")).collect();
        parts.join("-")
    }

    /// Decodes a cursor. It must be whole, and belong to the same worker.
    pub(super) fn parse(text: &str, worker: u64) -> Result<Self, ConvertError> {
        Self::decode(text).filter(|cursor| cursor.text(worker) == text).ok_or_else(|| {
            let rule = "must be empty or that of the last response, and since then only cursor, reports, leaving, \
                        labels, resources, loads and peers may have changed in the request";
            ConvertError::new("cursor", rule)
        })
    }

    fn decode(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let mut next = || u64::from_str_radix(parts.next()?, 16).ok();
        Some(Self {
            cluster: ClusterId(next()?),
            session: SessionId { restore: RestoreEpoch(next()?), revision: Revision(next()?) },
            revision: Revision(next()?),
            shards: next()?,
            sent_ms: next()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_cursor_of_the_same_worker_is_accepted() {
        let cursor = Cursor {
            cluster: ClusterId(u64::MAX),
            session: SessionId { restore: RestoreEpoch(0), revision: Revision(3) },
            revision: Revision(17),
            shards: 99,
            sent_ms: 1_799_067_305_000,
        };
        let text = cursor.text(1);
        assert_eq!(Cursor::parse(&text, 1), Ok(cursor));
        assert!(Cursor::parse(&text, 2).is_err());

        for at in 0..text.len() {
            assert!(Cursor::parse(&text[..at], 1).is_err(), "cut at {at}");
            for other in
                ["0", "f", "-", "+", "ä", ""].into_iter().filter(|it| *it != &text[at..=at])
            {
                let changed = format!("{}{other}{}", &text[..at], &text[at + 1..]);
                assert!(Cursor::parse(&changed, 1).is_err(), "{changed}");
            }
        }
    }
}
