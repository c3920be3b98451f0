//! The manifest: the first block of a checkpoint, which lists the others.

use bytes::Bytes;
use quorate_core::{
    Key, Level, Revision,
    store::checkpoint::{Builder, Summary},
};
use serde::{Deserialize, Serialize};

use super::block::{self, Encoder, Kind, damaged};
use crate::{
    error::CheckpointError,
    format::{Position, StoredMembershipRecord},
    raft_types::{LogId, SnapshotMeta},
};

/// Describes a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// The state's feature level, which is the format version of this block.
    #[serde(skip)]
    pub(crate) level: Level,
    /// Describes the state.
    pub(crate) summary: Summary,
    /// The last log entry that the checkpoint covers.
    pub(crate) last: Option<Position>,
    /// The membership as of that entry.
    pub(crate) membership: StoredMembershipRecord,
    /// The blocks that follow: records, then events.
    pub(crate) blocks: Vec<BlockRef>,
}

/// A block's entry in the manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BlockRef {
    /// The keys or revisions in the block.
    pub(crate) span: Span,
    /// Number of items in the block.
    pub(crate) count: u32,
    /// Size of the block.
    pub(crate) bytes: u32,
    /// The checksum stored in the block.
    pub(crate) checksum: u32,
}

/// The range of keys or revisions in a block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Span {
    /// Records from this key up to the next block's first key.
    Records {
        /// The first key.
        first: Key,
    },
    /// The events of these revisions.
    Events {
        /// The revision of the first event.
        first: Revision,
        /// The revision of the last event.
        last: Revision,
    },
}

impl BlockRef {
    /// Describes an encoded block.
    pub(crate) fn new(span: Span, count: u32, block: &Bytes) -> Self {
        let bytes = u32::try_from(block.len()).expect("blocks are far smaller than 4 GiB");
        Self { span, count, bytes, checksum: block::checksum(block) }
    }

    pub(crate) fn kind(&self) -> Kind {
        match self.span {
            Span::Records { .. } => Kind::Records,
            Span::Events { .. } => Kind::Events,
        }
    }

    /// Verifies `block` and checks that it matches this entry.
    pub(crate) fn check(&self, block: &Bytes) -> Result<(), CheckpointError> {
        let (_, count) = block::open(block, self.kind())?;
        let same = block.len() as u64 == u64::from(self.bytes)
            && block::checksum(block) == self.checksum
            && count == self.count;
        if same { Ok(()) } else { Err(damaged("not the block that the manifest describes".into())) }
    }
}

impl Manifest {
    /// Encodes the manifest as block 0.
    pub(crate) fn encode(&self) -> Bytes {
        let mut encoder = Encoder::new(Kind::Manifest, self.level);
        encoder.push(self);
        encoder.finish()
    }

    /// Decodes block 0. Fails if its feature level is newer than `known`.
    pub(crate) fn decode(block: &Bytes, known: Level) -> Result<Self, CheckpointError> {
        let mut manifest = None;
        block::decode(block, Kind::Manifest, |found| {
            manifest = Some(found);
            Ok(())
        })?;
        let manifest: Self = manifest.ok_or_else(|| damaged("the manifest is empty".into()))?;
        Ok(Self { level: block::level(block, known)?, ..manifest })
    }

    /// Returns a builder for the state that this manifest describes.
    pub(crate) fn builder(&self) -> Builder {
        Builder::new(self.summary.clone()).at_level(self.level)
    }

    /// Returns the snapshot metadata for openraft.
    pub(crate) fn meta(&self) -> Result<SnapshotMeta, CheckpointError> {
        let membership = self.membership.clone().restore();
        Ok(SnapshotMeta {
            last_log_id: self.last.map(LogId::from),
            last_membership: membership.map_err(|error| damaged(error.to_string()))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_core::{
        Change, ClusterId, Event, Identity, Origin, Record, RestoreEpoch, StateHash, Versioned,
    };

    use super::*;
    use crate::{checkpoint::block, raft_types::StoredMembership};

    fn versioned() -> Arc<Versioned<Record>> {
        let (created, modified) = (Revision(2), Revision(3));
        let value = Record::Entry(Bytes::from_static(b"v").into());
        Arc::new(Versioned { created, modified, version: 2, value })
    }

    fn records() -> Bytes {
        let mut encoder = Encoder::new(Kind::Records, Level::OLDEST);
        encoder.push(&(Key::entry("k"), versioned()));
        encoder.finish()
    }

    fn events() -> Bytes {
        let mut encoder = Encoder::new(Kind::Events, Level::OLDEST);
        let changes = vec![Change::new(Key::entry("k"), Some(versioned()), None)];
        encoder.push(&Event {
            revision: Revision(3),
            time_ms: 1000,
            changes,
            origin: Origin::default(),
        });
        encoder.finish()
    }

    fn manifest() -> Manifest {
        let identity = Identity { cluster_id: ClusterId(7), restore_epoch: RestoreEpoch(1) };
        let (first, last) = (Revision(3), Revision(3));
        Manifest {
            level: Level::OLDEST,
            summary: Summary {
                identity,
                revision: Revision(3),
                time_ms: 1000,
                records: 1,
                events: 1,
                oldest: Revision(3),
                hash: StateHash(99),
            },
            last: Some(Position { term: 2, index: 40 }),
            membership: (&StoredMembership::default()).into(),
            blocks: vec![
                BlockRef::new(Span::Records { first: Key::entry("k") }, 1, &records()),
                BlockRef::new(Span::Events { first, last }, 1, &events()),
            ],
        }
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(records(), Bytes::from_static(RECORDS));
        assert_eq!(events(), Bytes::from_static(EVENTS));
        assert_eq!(manifest().encode(), Bytes::from_static(MANIFEST));
    }

    #[test]
    fn everything_comes_back() {
        let newest = Manifest { level: Level::NEWEST, ..manifest() };
        for manifest in [manifest(), newest] {
            let encoded = manifest.encode();
            assert_eq!(Manifest::decode(&encoded, Level::NEWEST).unwrap(), manifest);
        }
        let mut found = Vec::new();
        block::records(&records(), |item| {
            found.push(item);
            Ok(())
        })
        .unwrap();
        assert_eq!(found, [(Key::entry("k"), versioned())]);
        let mut count = 0;
        block::events(&events(), |event| {
            assert_eq!((event.revision, event.changes.len()), (Revision(3), 1));
            count += 1;
            Ok(())
        })
        .unwrap();
        assert_eq!(count, 1);
    }

    #[test]
    fn a_level_that_is_not_known_is_named() {
        let next = Level::new(Level::NEWEST.get() + 1);
        for (level, known) in [(Level::NEWEST, Level::OLDEST), (next, Level::NEWEST)] {
            let encoded = Manifest { level, ..manifest() }.encode();
            let error = Manifest::decode(&encoded, known).unwrap_err();
            assert!(matches!(&error, CheckpointError::Newer(_)), "{error}");
            let wanted =
                format!("written at feature level {level}, but this release supports only {known}");
            assert!(error.to_string().contains(&wanted), "{error}");
        }
    }

    #[test]
    fn damage_is_noticed() {
        let whole = manifest().encode();
        for bit in 0..whole.len() * 8 {
            let mut flipped = whole.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(Manifest::decode(&flipped.into(), Level::NEWEST).is_err(), "bit {bit}");
        }
        let described = &manifest().blocks[0];
        assert!(described.check(&records()).is_ok());
        assert!(described.check(&events()).is_err());
        assert!(Manifest::decode(&records(), Level::NEWEST).is_err());
    }

    proptest::proptest! {
        /// Whatever passes the checksum is decoded or refused, never a panic.
        #[test]
        fn any_bytes_are_decoded_or_refused(
            which in 0usize..3,
            at in 4usize..80,
            with: u8,
            cut in 11usize..120,
        ) {
            let mut bytes = [manifest().encode(), records(), events()][which].to_vec();
            bytes.truncate(cut);
            if let Some(byte) = bytes.get_mut(at) {
                *byte = with;
            }
            let sum = crc32fast::hash(&bytes[4..]);
            bytes[..4].copy_from_slice(&sum.to_le_bytes());
            let bytes = Bytes::from(bytes);
            let _ = Manifest::decode(&bytes, Level::NEWEST);
            let _ = block::records(&bytes, |_| Ok(()));
            let _ = block::events(&bytes, |_| Ok(()));
        }
    }

    const RECORDS: &[u8] = b"\xa2\xb3\xfd(\x01\x01\x05\x01\0\0\0\x01\x01k\x02\x03\x02\0\x01v\0";
    const EVENTS: &[u8] =
        b"B\x16K7\x01\x02\x05\x01\0\0\0\x03\xfb\xe8\x03\x01\x01\x01k\x01\x02\x03\x02\0\x01v\0\0\0\0";
    const MANIFEST: &[u8] =
        b"\xe3wU\xed\x01\0\x05\x01\0\0\0\x07\x01\x03\xfb\xe8\x03\x01\x01\x03c\x01\x02(\0\0\0\x02\0\x01\x01k\x01\x15\xfc\xa2\xb3\xfd(\x01\x03\x03\x01\x1e\xfcB\x16K7";
}
