//! Converts frames to and from protobuf.

use quorate_core::{Name, base::name::InvalidName};
use quorate_proto::v1;

use crate::{
    flow::{Accept, Batch, Frame, Note, Open, Progress, RunId, Sender},
    message::{Message, MessageId, Origin},
};

pub(super) fn to_wire(frame: Frame) -> v1::LinkFrame {
    let Frame { accepts, progress, closes, closed, opens, batches } = frame;
    v1::LinkFrame {
        greeting: None,
        accepted: accepts.into_iter().map(accepted).collect(),
        progress: progress.into_iter().map(progressed).collect(),
        closing: closes,
        closed,
        opening: opens.into_iter().map(opening).collect(),
        batches: batches.into_iter().map(batch).collect(),
    }
}

/// # Errors
/// Fails if the frame contains an invalid name.
pub(super) fn from_wire(frame: v1::LinkFrame) -> Result<Frame, InvalidName> {
    let v1::LinkFrame { greeting: _, accepted, progress, closing, closed, opening, batches } =
        frame;
    Ok(Frame {
        accepts: accepted.into_iter().map(read_accepted).collect(),
        progress: progress.into_iter().map(read_progress).collect(),
        closes: closing,
        closed,
        opens: opening.into_iter().map(read_opening).collect::<Result<_, _>>()?,
        batches: batches.into_iter().map(read_batch).collect(),
    })
}

fn accepted(accept: Accept) -> v1::EdgeAccepted {
    let Accept { handle, received, unfinished_max } = accept;
    v1::EdgeAccepted { handle, received, unfinished_max }
}

fn read_accepted(accepted: v1::EdgeAccepted) -> Accept {
    let v1::EdgeAccepted { handle, received, unfinished_max } = accepted;
    Accept { handle, received, unfinished_max }
}

fn opening(open: Open) -> v1::EdgeOpening {
    let from = match open.from {
        Sender::Process(name) => name.into(),
        Sender::Caller(_) => String::new(),
    };
    v1::EdgeOpening {
        handle: open.handle,
        network: open.network.into(),
        from,
        to: open.to.into(),
        from_epoch: Some(open.from_epoch.into()),
        to_epoch: Some(open.to_epoch.into()),
        run: open.run.0,
        first: open.first,
    }
}

fn read_opening(opening: v1::EdgeOpening) -> Result<Open, InvalidName> {
    let run = RunId(opening.run);
    let from = match opening.from.as_str() {
        "" => Sender::Caller(run),
        name => Sender::Process(Name::new(name)?),
    };
    Ok(Open {
        handle: opening.handle,
        network: Name::new(&opening.network)?,
        from,
        to: Name::new(&opening.to)?,
        from_epoch: opening.from_epoch.map(Into::into).unwrap_or_default(),
        to_epoch: opening.to_epoch.map(Into::into).unwrap_or_default(),
        run,
        first: opening.first,
    })
}

fn batch(batch: Batch) -> v1::EdgeBatch {
    let Batch { handle, kept_from, after, first, messages } = batch;
    let messages = messages.into_iter().map(message).collect();
    v1::EdgeBatch { handle, kept_from, after, first, messages }
}

fn read_batch(batch: v1::EdgeBatch) -> Batch {
    let v1::EdgeBatch { handle, kept_from, after, first, messages } = batch;
    let messages = messages.into_iter().map(read_message).collect();
    Batch { handle, kept_from, after, first, messages }
}

fn message(message: Message) -> v1::LinkMessage {
    let Message { id: MessageId(id), key, data, origin, hops } = message;
    let Origin { source, number, settled } = origin;
    let [high, low] = [id >> 64, id & u128::from(u64::MAX)];
    let half = |half: u128| u64::try_from(half).expect("half of 128 bits are 64");
    let (id_high, id_low) = (half(high), half(low));
    v1::LinkMessage { id_high, id_low, key, data, origin: source, number, settled, hops }
}

fn read_message(message: v1::LinkMessage) -> Message {
    let v1::LinkMessage { id_high, id_low, key, data, origin, number, settled, hops } = message;
    let id = MessageId((u128::from(id_high) << 64) | u128::from(id_low));
    Message { id, key, data, origin: Origin { source: origin, number, settled }, hops }
}

fn progressed(progress: Progress) -> v1::EdgeProgress {
    let Progress { handle, notes, finished, also } = progress;
    let note = |(number, note)| {
        let what = match note {
            Note::Failed(why) => v1::message_note::What::Failed(String::from(&*why)),
            Note::Answered(data) => v1::message_note::What::Answered(data),
        };
        v1::MessageNote { number, what: Some(what) }
    };
    v1::EdgeProgress { handle, notes: notes.into_iter().map(note).collect(), finished, also }
}

fn read_progress(progress: v1::EdgeProgress) -> Progress {
    let v1::EdgeProgress { handle, notes, finished, also } = progress;
    let note = |note: v1::MessageNote| {
        let what = match note.what? {
            v1::message_note::What::Failed(why) => Note::Failed(why.into()),
            v1::message_note::What::Answered(data) => Note::Answered(data),
        };
        Some((note.number, what))
    };
    Progress { handle, notes: notes.into_iter().filter_map(note).collect(), finished, also }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_core::{Epoch, RestoreEpoch, Revision};

    use super::*;

    #[test]
    fn a_frame_is_read_as_it_was_written() {
        let name = |text: &str| Name::new(text).unwrap();
        let epoch = |revision| Epoch { restore: RestoreEpoch(3), revision: Revision(revision) };
        let open = |from, run| Open {
            handle: 4,
            network: name("net"),
            from,
            to: name("b"),
            from_epoch: epoch(5),
            to_epoch: epoch(6),
            run: RunId(run),
            first: 7,
        };
        let message = Message {
            id: MessageId(u128::MAX - 5),
            key: Bytes::from("key"),
            data: Bytes::from("data"),
            origin: Origin { source: 1, number: 2, settled: 3 },
            hops: 4,
        };
        let notes = vec![(1, Note::Failed("why".into())), (2, Note::Answered(Bytes::from("yes")))];
        let frame = Frame {
            accepts: vec![Accept { handle: 1, received: 2, unfinished_max: 3 }],
            progress: vec![Progress { handle: 1, notes, finished: 8, also: vec![10, 12] }],
            closes: vec![5],
            closed: vec![6],
            opens: vec![open(Sender::Process(name("a")), 8), open(Sender::Caller(RunId(9)), 9)],
            batches: vec![Batch {
                handle: 9,
                kept_from: 1,
                after: 2,
                first: 4,
                messages: vec![message],
            }],
        };
        assert_eq!(from_wire(to_wire(frame.clone())).unwrap(), frame);
        let unnamed = v1::EdgeOpening { network: "a b".into(), ..v1::EdgeOpening::default() };
        let frame = v1::LinkFrame { opening: vec![unnamed], ..v1::LinkFrame::default() };
        assert!(from_wire(frame).is_err());
    }
}
