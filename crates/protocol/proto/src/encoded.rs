//! Change stream messages, assembled from changes that are encoded only once.
//!
//! A change has the same bytes for every subscriber, so it is encoded on first use and cached in
//! the change. [`EncodedResponse`] frames such bytes into a `WatchResponse`: its bytes are exactly
//! those of the message that its `message` method decodes.

use bytes::{BufMut, Bytes, BytesMut};
use prost::{
    Message as _,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len},
};
use quorate_core::{Change, Event, KeyedRecord, Origin, Revision};
use tonic::{
    Status,
    codec::{DecodeBuf, Decoder},
};

use crate::{
    convert::{self, Header, ResumeToken},
    v1,
};

// Field numbers of the messages that are framed by hand: watch.proto.
const RESPONSE_HEADER: u32 = 1;
const RESPONSE_EVENTS: u32 = 2;
const RESPONSE_RESUME: u32 = 3;
const EVENT_REVISION: u32 = 1;
const EVENT_TYPE: u32 = 2;
const EVENT_CHANGES: u32 = 3;
const EVENT_LABEL: u32 = 5;
const EVENT_REASON: u32 = 6;
const EVENT_TIME: u32 = 7;
const EVENT_PREVIOUS_LEFT_OUT: u32 = 8;
const EVENT_ACCOUNT: u32 = 9;

/// Returns a change's protobuf bytes, encoding and caching them on first use.
///
/// `revision` is that of the change's event.
#[must_use]
pub fn encode_change(change: &Change, revision: Revision, with_previous: bool) -> Bytes {
    let encode = || convert::watch::change(change, revision, with_previous).encode_to_vec().into();
    change.encoded[usize::from(with_previous)].get_or_init(encode).clone()
}

/// One event of a change stream, ready for framing.
#[derive(Debug, Clone, PartialEq)]
pub enum EncodedEvent {
    /// Changes of one revision.
    Changes {
        /// The revision of the changes.
        revision: Revision,
        /// The changes, from [`encode_change`].
        changes: Vec<Bytes>,
        /// Who made the changes, and why.
        origin: Origin,
        /// The leader's clock at the revision, in milliseconds since the Unix epoch.
        time_ms: u64,
        /// Whether previous records were requested but omitted because they are too large.
        previous_left_out: bool,
    },
    /// Any other event.
    Other(v1::Event),
}

impl EncodedEvent {
    /// Encodes the changes of `event` that match. Returns `None` if none does.
    pub fn changes(
        event: &Event,
        with_previous: bool,
        matches: impl Fn(&Change) -> bool,
    ) -> Option<Self> {
        let encode = |change| encode_change(change, event.revision, with_previous);
        let matching = event.changes.iter().filter(|change| matches(change));
        let changes: Vec<_> = matching.map(encode).collect();
        let (revision, origin) = (event.revision, event.origin.clone());
        let (time_ms, previous_left_out) = (event.time_ms, false);
        let matching = Self::Changes { revision, changes, origin, time_ms, previous_left_out };
        (!matching.is_empty()).then_some(matching)
    }

    /// Marks the event as having its previous records omitted.
    #[must_use]
    pub fn leaving_previous_out(mut self) -> Self {
        if let Self::Changes { previous_left_out, .. } = &mut self {
            *previous_left_out = true;
        }
        self
    }

    fn is_empty(&self) -> bool {
        matches!(self, Self::Changes { changes, .. } if changes.is_empty())
    }

    /// Creates an event with some of the records of a snapshot.
    #[must_use]
    pub fn snapshot(revision: Revision, records: &[KeyedRecord]) -> Self {
        let records = convert::record::records(records);
        Self::other(v1::EventType::Snapshot, revision, records)
    }

    /// Creates the end marker of a snapshot.
    #[must_use]
    pub fn snapshot_end(revision: Revision) -> Self {
        Self::other(v1::EventType::SnapshotEnd, revision, Vec::new())
    }

    /// Creates a progress event.
    #[must_use]
    pub fn progress(revision: Revision) -> Self {
        Self::other(v1::EventType::Progress, revision, Vec::new())
    }

    /// Creates a resync event: history was compacted, and a snapshot at `revision` follows.
    #[must_use]
    pub fn resync(revision: Revision) -> Self {
        Self::other(v1::EventType::Resync, revision, Vec::new())
    }

    fn other(r#type: v1::EventType, revision: Revision, records: Vec<v1::Record>) -> Self {
        let (r#type, revision) = (r#type.into(), revision.get());
        Self::Other(v1::Event { revision, r#type, records, ..v1::Event::default() })
    }

    /// Returns the encoded size of the event, in bytes.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        match self {
            Self::Changes { revision, changes, origin, time_ms, previous_left_out } => {
                let framed = |bytes: &Bytes| field_len(EVENT_CHANGES, bytes.len());
                changes_head_len(*revision)
                    + changes.iter().map(framed).sum::<usize>()
                    + text_len(EVENT_LABEL, origin.own_label())
                    + text_len(EVENT_ACCOUNT, origin.account().unwrap_or_default())
                    + text_len(EVENT_REASON, &origin.reason)
                    + number_len(EVENT_TIME, *time_ms)
                    + number_len(EVENT_PREVIOUS_LEFT_OUT, u64::from(*previous_left_out))
            }
            Self::Other(event) => event.encoded_len(),
        }
    }

    fn encode(&self, buffer: &mut impl BufMut) {
        match self {
            Self::Changes { revision, changes, origin, time_ms, previous_left_out } => {
                if revision.get() != 0 {
                    put_number(EVENT_REVISION, revision.get(), buffer);
                }
                put_number(EVENT_TYPE, CHANGES, buffer);
                for bytes in changes {
                    put_head(EVENT_CHANGES, bytes.len(), buffer);
                    buffer.put_slice(bytes);
                }
                put_text(EVENT_LABEL, origin.own_label(), buffer);
                put_text(EVENT_REASON, &origin.reason, buffer);
                if *time_ms != 0 {
                    put_number(EVENT_TIME, *time_ms, buffer);
                }
                if *previous_left_out {
                    put_number(EVENT_PREVIOUS_LEFT_OUT, 1, buffer);
                }
                put_text(EVENT_ACCOUNT, origin.account().unwrap_or_default(), buffer);
            }
            Self::Other(event) => event.encode_raw(buffer),
        }
    }
}

/// The wire value of `EVENT_TYPE_CHANGES`.
const CHANGES: u64 = 1;

fn changes_head_len(revision: Revision) -> usize {
    number_len(EVENT_REVISION, revision.get()) + key_len(EVENT_TYPE) + encoded_len_varint(CHANGES)
}

fn field_len(tag: u32, len: usize) -> usize {
    key_len(tag) + encoded_len_varint(len as u64) + len
}

/// Returns the encoded size of a string field. Protobuf omits empty strings.
fn text_len(tag: u32, text: &str) -> usize {
    if text.is_empty() { 0 } else { field_len(tag, text.len()) }
}

/// Returns the encoded size of a varint field. Protobuf omits zero.
fn number_len(tag: u32, number: u64) -> usize {
    if number == 0 { 0 } else { key_len(tag) + encoded_len_varint(number) }
}

fn put_text(tag: u32, text: &str, buffer: &mut impl BufMut) {
    if !text.is_empty() {
        put_head(tag, text.len(), buffer);
        buffer.put_slice(text.as_bytes());
    }
}

fn put_number(tag: u32, number: u64, buffer: &mut impl BufMut) {
    encode_key(tag, WireType::Varint, buffer);
    encode_varint(number, buffer);
}

fn put_head(tag: u32, len: usize, buffer: &mut impl BufMut) {
    encode_key(tag, WireType::LengthDelimited, buffer);
    encode_varint(len as u64, buffer);
}

/// A `WatchResponse` whose changes are encoded already.
#[derive(Debug, Clone, PartialEq)]
pub struct EncodedResponse {
    /// The responding coordinator and its revision.
    pub header: Header,
    /// The events, in order.
    pub events: Vec<EncodedEvent>,
    /// The position of the stream after these events.
    pub resume: Option<ResumeToken>,
}

impl EncodedResponse {
    /// Returns the encoded size of the message, in bytes.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        let events: usize =
            self.events.iter().map(|event| field_len(RESPONSE_EVENTS, event.encoded_len())).sum();
        let resume = self.resume.map_or(0, |token| {
            field_len(RESPONSE_RESUME, v1::ResumeToken::from(token).encoded_len())
        });
        let header = v1::ResponseHeader::from(self.header).encoded_len();
        field_len(RESPONSE_HEADER, header) + events + resume
    }

    /// Writes the message to `buffer`, copying the bytes of each change once.
    pub fn encode(&self, buffer: &mut impl BufMut) {
        let header = v1::ResponseHeader::from(self.header);
        put_head(RESPONSE_HEADER, header.encoded_len(), buffer);
        header.encode_raw(buffer);
        for event in &self.events {
            put_head(RESPONSE_EVENTS, event.encoded_len(), buffer);
            event.encode(buffer);
        }
        if let Some(token) = self.resume.map(v1::ResumeToken::from) {
            put_head(RESPONSE_RESUME, token.encoded_len(), buffer);
            token.encode_raw(buffer);
        }
    }

    /// Encodes the message into a new buffer.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut buffer = BytesMut::with_capacity(self.encoded_len());
        self.encode(&mut buffer);
        buffer.freeze()
    }

    /// Returns the message as the generated type, by encoding and decoding it.
    ///
    /// # Errors
    /// Fails if the bytes of a change are not a valid `Change`.
    pub fn message(&self) -> Result<v1::WatchResponse, prost::DecodeError> {
        v1::WatchResponse::decode(self.to_bytes())
    }
}

/// Decodes the requests of `WatchService`, for a server that frames its responses itself.
#[derive(Debug, Default, Clone, Copy)]
pub struct WatchCodec;

impl Decoder for WatchCodec {
    type Item = v1::WatchRequest;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Self::Item>, Status> {
        let decoded = v1::WatchRequest::decode(buffer);
        decoded.map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}
