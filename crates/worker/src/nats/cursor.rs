//! How far a source has read a stream, and whether the stream is still the one that it read. No IO.
//!
//! Sequence numbers are reused when a stream is recreated, restored, or loses its tail in a power
//! failure. The stream's creation time reveals only the first case, and some servers change it when
//! they restart. So a message is identified by its sequence number and its timestamp, in message
//! ids too.

use bytes::Bytes;

use crate::source::Resume;

/// The last message that was read, or skipped by a filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) sequence: u64,
    /// The message's timestamp in nanoseconds, or that of an earlier message if it was deleted. 0
    /// if unknown.
    pub(super) time: u64,
}

/// Where a consumer starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    Beginning,
    AfterSequence(u64),
    AfterTime(u64),
}

/// The range of messages in a stream.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    pub(super) first: Cursor,
    pub(super) last_sequence: u64,
}

impl Cursor {
    /// Decodes the stored cursor. Returns `None` if the source has not read this stream.
    pub(super) fn of(resume: &Resume, stream: &str) -> Result<Option<Self>, String> {
        let Some(position) = resume.position.as_deref().filter(|it| !it.is_empty()) else {
            return Ok(None);
        };
        let (position, detail) =
            (String::from_utf8_lossy(position), String::from_utf8_lossy(&resume.detail));
        let invalid = |_| format!("the stored offset {position:?} is not a sequence number");
        let sequence = position.parse::<u64>().map_err(invalid)?.min(u64::MAX - 1);
        let time = match detail.split(' ').collect::<Vec<_>>()[..] {
            // Otherwise an operator has set the offset.
            [of, time, name] if of == position => {
                if name != stream {
                    return Ok(None);
                }
                time.parse().unwrap_or(0)
            }
            _ => 0,
        };
        Ok((sequence > 0).then_some(Self { sequence, time }))
    }

    /// Returns the position and the detail to store.
    pub(super) fn stored(self, stream: &str) -> (Bytes, Bytes) {
        let Self { sequence, time } = self;
        (sequence.to_string().into(), format!("{sequence} {time} {stream}").into())
    }

    /// Decides where to resume. `found` is the timestamp of the message that now has this sequence
    /// number.
    pub(super) fn start(self, extent: Extent, found: Option<u64>) -> Result<Start, String> {
        let Self { sequence, time } = self;
        let (first, last) = (extent.first, extent.last_sequence);
        let is_all_new = first.sequence <= sequence && first.time > time;
        Ok(match found {
            _ if time == 0 && sequence > last => {
                return Err(format!("the offset {sequence} is beyond its last message, {last}"));
            }
            _ if time == 0 => Start::AfterSequence(sequence),
            Some(found) if found < time => Start::Beginning,
            Some(found) if found > time => Start::AfterTime(time),
            None if sequence > last || is_all_new => Start::AfterTime(time),
            _ => Start::AfterSequence(sequence),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READ: Cursor = Cursor { sequence: 5, time: 50 };

    #[test]
    fn a_stored_cursor_is_valid_for_its_stream_and_offset() {
        let (position, detail) = READ.stored("S");
        let of = |position: &Bytes, stream| {
            Cursor::of(
                &Resume {
                    position: Some(position.clone()),
                    detail: detail.clone(),
                    ..Resume::default()
                },
                stream,
            )
        };
        assert_eq!(of(&position, "S"), Ok(Some(READ)));
        assert_eq!(of(&position, "other"), Ok(None));
        assert_eq!(of(&"3".into(), "S"), Ok(Some(Cursor { sequence: 3, time: 0 })));
        assert_eq!(of(&"0".into(), "S"), Ok(None));
        assert!(of(&"x".into(), "S").is_err());
    }

    #[test]
    fn reused_sequence_numbers_are_noticed() {
        let extent = |sequence, time, last_sequence| Extent {
            first: Cursor { sequence, time },
            last_sequence,
        };
        for (case, extent, found, expected) in [
            ("unchanged", extent(1, 10, 9), Some(50), Start::AfterSequence(5)),
            ("the message was deleted", extent(1, 10, 9), None, Start::AfterSequence(5)),
            ("expired", extent(8, 80, 9), None, Start::AfterSequence(5)),
            ("recreated, empty", extent(0, 0, 0), None, Start::AfterTime(50)),
            ("recreated, longer", extent(1, 60, 9), Some(65), Start::AfterTime(50)),
            ("recreated, with a hole", extent(1, 60, 9), None, Start::AfterTime(50)),
            ("lost its tail", extent(1, 10, 3), None, Start::AfterTime(50)),
            ("lost its tail, and grew", extent(1, 10, 9), Some(65), Start::AfterTime(50)),
            ("another, older stream", extent(1, 1, 9), Some(5), Start::Beginning),
        ] {
            assert_eq!(READ.start(extent, found), Ok(expected), "{case}");
        }
        let set = Cursor { time: 0, ..READ };
        assert_eq!(set.start(extent(1, 10, 9), Some(50)), Ok(Start::AfterSequence(5)));
        assert!(set.start(extent(1, 10, 3), None).is_err());
    }
}
