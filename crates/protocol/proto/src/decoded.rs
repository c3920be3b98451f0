//! Decoding of change stream messages on the subscriber's side.
//!
//! The generated messages can hold every kind of record, and filling and converting them dominates
//! the cost of a delivery. A fast path therefore parses an event that only puts entries directly
//! from its bytes. For one put of 256 bytes, that takes about 150 ns and prost about 330 ns, which
//! is a third of a core more at the delivery rate of the watch benchmark.
//!
//! Invariant: the result equals that of the generated decoder, which is the fallback for anything
//! unexpected: other events, other or unknown fields, a different field order, or corrupt input.

use std::sync::Arc;

use bytes::Bytes;
use prost::{
    Message,
    encoding::{WireType, decode_varint},
};
use quorate_core::{Key, Origin, Record, Revision, Versioned};

use crate::{
    convert::{ConvertError, WatchEvent, WatchedChange, watch::origin},
    v1,
};

/// The gRPC path of `WatchService.Watch`.
pub const PATH: &str = "/quorate.v1.WatchService/Watch";

/// The subscriber's codec for that RPC.
pub type Codec = tonic_prost::ProstCodec<v1::WatchRequest, Response>;

/// A `WatchResponse` whose events are still encoded. Decode them with [`event`].
#[derive(Clone, PartialEq, Message)]
pub struct Response {
    /// The responding coordinator and its revision.
    #[prost(message, optional, tag = "1")]
    pub header: Option<v1::ResponseHeader>,
    /// The events, in order.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub events: Vec<Bytes>,
    /// The position of the stream after these events.
    #[prost(message, optional, tag = "3")]
    pub resume: Option<v1::ResumeToken>,
}

/// Decodes an event. On the fast path, keys and values share its buffer.
///
/// # Errors
/// [`ConvertError`] if the bytes are corrupt, or a field is missing or invalid.
pub fn event(bytes: Bytes) -> Result<WatchEvent, ConvertError> {
    if let Some(event) = puts(&bytes) {
        return Ok(event);
    }
    v1::Event::decode(bytes)
        .map_err(|error| ConvertError::new("events", error.to_string()))?
        .try_into()
}

/// Parses an `Event` (watch.proto) that only puts entries. Returns `None` for any other input.
fn puts(whole: &Bytes) -> Option<WatchEvent> {
    let mut event = Fields(whole);
    let revision = Revision(event.number(1)?);
    event.expect(2, v1::EventType::Changes as u64)?;
    let mut changes = Vec::with_capacity(1);
    while event.has(3, WireType::LengthDelimited) {
        changes.push(put(whole, Fields(event.bytes(3)?))?);
    }
    let own = Origin::new(event.text(5)?, event.text(6)?);
    let time_ms = event.number(7)?;
    let origin = origin(own, event.text(9)?);
    event.0.is_empty().then_some(WatchEvent::Changes {
        revision,
        changes,
        origin,
        time_ms,
        previous_left_out: false,
    })
}

/// Parses a `Change` with the `Record` and `Key` (types.proto) of an entry without a session.
fn put(whole: &Bytes, mut change: Fields<'_>) -> Option<WatchedChange> {
    change.expect(1, v1::ChangeOp::Put as u64)?;
    let is_new = change.number(2)? != 0;
    let mut record = Fields(change.bytes(3)?);
    let mut key = Fields(record.bytes(1)?);
    key.expect(1, v1::Kind::Entry as u64)?;
    let name = key.bytes(2)?;
    let (created, modified) = (Revision(record.number(2)?), Revision(record.number(3)?));
    let version = record.number(4)?;
    let value = Record::Entry(whole.slice_ref(record.bytes(10)?).into());
    [change, record, key].iter().all(|rest| rest.0.is_empty()).then(|| WatchedChange {
        key: Key::entry(whole.slice_ref(name)),
        current: Some(Arc::new(Versioned { created, modified, version, value })),
        created: is_new,
        previous: None,
    })
}

/// The unread remainder of a message. Fields must be read in order, and have numbers below 16
/// (one-byte tags).
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn has(&self, field: u8, wire_type: WireType) -> bool {
        self.0.first() == Some(&(field << 3 | wire_type as u8))
    }

    /// Skips the next field's tag and returns the varint that follows it.
    fn varint(&mut self) -> Option<u64> {
        self.0 = self.0.get(1..)?;
        decode_varint(&mut self.0).ok()
    }

    /// Reads a varint field. An omitted field is 0.
    fn number(&mut self, field: u8) -> Option<u64> {
        if self.has(field, WireType::Varint) { self.varint() } else { Some(0) }
    }

    fn expect(&mut self, field: u8, number: u64) -> Option<()> {
        (self.number(field)? == number).then_some(())
    }

    /// Reads a required length-delimited field.
    fn bytes(&mut self, field: u8) -> Option<&'a [u8]> {
        let length = self.has(field, WireType::LengthDelimited).then(|| self.varint())??;
        self.0.split_off(..usize::try_from(length).ok()?)
    }

    /// Reads a string field. An omitted field is empty.
    fn text(&mut self, field: u8) -> Option<&'a str> {
        if self.has(field, WireType::LengthDelimited) {
            str::from_utf8(self.bytes(field)?).ok()
        } else {
            Some("")
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Change;
    use quorate_fuzz::Target;

    use super::*;
    use crate::convert::watch::change;

    fn sample(keys: u64, label: &str, account: &str) -> Vec<u8> {
        let put = |version: u64| {
            let value = Record::Entry((1..version).map(|_| "value").collect::<String>().into());
            let record =
                Versioned { created: Revision(7), modified: Revision(300), version, value };
            let record = Arc::new(record);
            let previous = (version > 1).then(|| record.clone());
            let put = Change::new(Key::entry(format!("k{version}")), Some(record), previous);
            change(&put, Revision(300), false)
        };
        let event = v1::Event {
            revision: 300,
            r#type: v1::EventType::Changes.into(),
            changes: (1..=keys).map(put).collect(),
            label: label.into(),
            reason: label.repeat(2),
            time_ms: 1 << 40,
            account: account.into(),
            ..v1::Event::default()
        };
        event.encode_to_vec()
    }

    #[test]
    fn fuzz_events_are_read_as_the_generated_code_reads_them() {
        let generated = |bytes: &[u8]| WatchEvent::try_from(v1::Event::decode(bytes).ok()?).ok();
        let samples = vec![sample(1, "", ""), sample(3, "löad", ""), sample(2, "x", "alice")];
        for sample in &samples {
            assert_eq!(puts(&sample.clone().into()).unwrap(), generated(sample).unwrap());
        }
        let tried = Target::new("events", samples).run(|bytes| {
            let read = event(Bytes::copy_from_slice(bytes));
            assert_eq!(read.clone().ok(), generated(bytes));
            read.map(drop).map_err(|error| error.to_string())
        });
        assert!(tried.accepted() > 10 && tried.refused() > 100, "{tried:?}");
    }
}
