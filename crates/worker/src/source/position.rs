//! A source's offset, as it is stored.
//!
//! `networks/NETWORK/position/PROCESS` holds `NUMBER TAKEOVERS POSITION`.
//! `networks/NETWORK/source/PROCESS` holds `NUMBER SALT DETAIL`, and is valid only while the two numbers are equal: else a
//! worker of 0.1 has moved the position, with its own ids. Likewise, `networks/NETWORK/sent/PROCESS` holds `NUMBER BOUND`,
//! which workers before 0.3 did not update.

use bytes::Bytes;
use quorate_client::TransactionBuilder;

use crate::{message::MessageId, store::ProcessStore};

/// How far the number of an offset without a salt has jumped each time that its ids were renewed.
const NUMBER_GAP: u64 = 1 << 32;

/// A source's committed offset, with the data from which its message ids are derived.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct StoredPosition {
    /// The number of messages submitted up to this offset.
    pub(super) number: u64,
    /// The number of runs that have started since the offset last advanced.
    pub(super) takeovers: u64,
    /// The source's own encoding of the offset. `None` if it has submitted nothing.
    pub(super) position: Option<Bytes>,
    /// The salt of stable ids. 0 selects the ids of release 0.1.
    pub(super) salt: u64,
    pub(super) detail: Bytes,
    /// An upper bound on the numbers of all messages with a position that any run has sent. `None`
    /// if unknown.
    pub(super) bound: Option<u64>,
}

impl StoredPosition {
    /// Reads the stored offset. Returns `None` if the source has never run, or was reset.
    ///
    /// # Errors
    /// Fails if the entry is corrupt, since starting over would count everything twice.
    pub(super) async fn read(store: &ProcessStore) -> Result<Option<Self>, String> {
        let Some(text) = store.get("position").await else { return Ok(None) };
        let (number, takeovers, position) = parse(&text).ok_or_else(|| {
            format!(
                "its offset {} is corrupt; `quorate network rewind {} {} --force` starts over",
                store.key("position"),
                store.name.network,
                store.name.process
            )
        })?;
        let side = store.get("source").await.and_then(|text| parse(&text));
        let (_, salt, detail) = side.filter(|side| side.0 == number).unwrap_or_default();
        let sent = store.get("sent").await.and_then(|text| parse(&text));
        let bound = sent.filter(|sent| sent.0 == number).map(|sent| sent.1);
        Ok(Some(Self {
            number,
            takeovers,
            position,
            salt,
            detail: detail.unwrap_or_default(),
            bound,
        }))
    }

    pub(super) fn put(&self, store: &ProcessStore, to: TransactionBuilder) -> TransactionBuilder {
        let Self { number, takeovers, position, salt, detail, bound } = self;
        to.put(store.key("position"), text(*number, *takeovers, position.as_ref()))
            .put(store.key("source"), text(*number, *salt, Some(detail)))
            .put(store.key("sent"), text(*number, bound.unwrap_or(0), None))
    }

    /// Derives the id of a message that its offset identifies. [`Self::renew_ids`] changes it.
    pub(super) fn id_by_offset(&self, source: u64, offset: &[u8]) -> MessageId {
        match self.salt {
            0 => MessageId::salted(source, self.number / NUMBER_GAP, offset),
            salt => MessageId::salted(salt, 0, offset).into_stable(),
        }
    }

    /// Ensures that later messages get ids that no earlier one had.
    pub(super) fn renew_ids(&mut self) {
        self.salt = rand::random::<u64>().max(1);
    }
}

pub(super) fn text(first: u64, second: u64, rest: Option<&Bytes>) -> Vec<u8> {
    let mut text = format!("{first} {second}").into_bytes();
    if let Some(rest) = rest {
        text.push(b' ');
        text.extend_from_slice(rest);
    }
    text
}

pub(super) fn parse(text: &[u8]) -> Option<(u64, u64, Option<Bytes>)> {
    let mut parts = text.splitn(3, |byte| *byte == b' ');
    let mut number = || std::str::from_utf8(parts.next()?).ok()?.parse().ok();
    let (first, second) = (number()?, number()?);
    (first < u64::MAX / 2).then(|| (first, second, parts.next().map(Bytes::copy_from_slice)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_read_as_it_was_written() {
        for position in [None, Some(Bytes::new()), Some(Bytes::from("a b c"))] {
            assert_eq!(parse(&text(12, 3, position.as_ref())), Some((12, 3, position)));
        }
        for text in ["", "12", "a 1", "1 b", "18446744073709551615 0"] {
            assert_eq!(parse(text.as_bytes()), None, "{text}");
        }
    }
}
