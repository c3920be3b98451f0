//! The request lines that are sent or queued for a line-protocol program. No IO.
//!
//! Without pipelining, one request is in flight at a time. With it, a reply can arrive while
//! another is awaited, and is kept until its message's turn.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes, BytesMut};

use super::{
    json,
    reply::{Classified, classify},
};
use crate::message::{Message, MessageId};

/// The write buffer and the pipelined requests of one program.
#[derive(Debug, Default)]
pub(super) struct Requests {
    last_id: u64,
    /// Pipelined requests whose turn has not come.
    ahead: VecDeque<Request>,
    unwritten: BytesMut,
    written_bytes: u64,
}

/// One request line.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) id: u64,
    pub(super) data: Bytes,
    /// A reply that arrived before this request's turn.
    pub(super) early_reply: Option<Classified>,
    message: MessageId,
    state: Option<Bytes>,
    /// The offset of the line's end in the program's input.
    end: u64,
}

impl Requests {
    /// Queues the line of a message whose turn comes later.
    pub(super) fn send_ahead(&mut self, message: &Message, state: Option<&Bytes>) {
        let request = self.queue(message, state);
        self.ahead.push_back(request);
    }

    /// Returns the request for a message whose turn has come. Queues its line unless it was already
    /// sent with this state.
    pub(super) fn begin(&mut self, message: &Message, state: Option<&Bytes>) -> Request {
        let at = self.ahead.iter().position(|it| it.message == message.id);
        let sent = at.and_then(|at| self.ahead.remove(at));
        sent.filter(|it| it.state.as_ref() == state).unwrap_or_else(|| self.queue(message, state))
    }

    fn queue(&mut self, message: &Message, state: Option<&Bytes>) -> Request {
        self.last_id += 1;
        self.unwritten.extend_from_slice(json::request(self.last_id, message, state).as_bytes());
        Request {
            id: self.last_id,
            data: message.data.clone(),
            early_reply: None,
            message: message.id,
            state: state.cloned(),
            end: self.written_bytes + self.unwritten.len() as u64,
        }
    }

    pub(super) fn has_any_ahead(&self) -> bool {
        !self.ahead.is_empty()
    }

    pub(super) fn unwritten(&self) -> &[u8] {
        &self.unwritten
    }

    pub(super) fn wrote(&mut self, bytes: usize) {
        self.unwritten.advance(bytes);
        self.written_bytes += bytes as u64;
    }

    pub(super) fn is_written(&self, request: &Request) -> bool {
        request.end <= self.written_bytes
    }

    /// Keeps an output line if it replies to a pipelined request, and returns whether it does.
    pub(super) fn keep_early_reply(&mut self, line: &[u8]) -> bool {
        if self.ahead.is_empty() {
            return false;
        }
        for id in replied_ids(&String::from_utf8_lossy(line)) {
            let Some(request) = self.ahead.iter_mut().find(|it| it.id == id) else { continue };
            let reply = classify(line, id, &request.data);
            if matches!(reply, Classified::Reply(_) | Classified::Doubtful(_)) {
                if !matches!(request.early_reply, Some(Classified::Reply(_))) {
                    request.early_reply = Some(reply);
                }
                return true;
            }
        }
        false
    }

    /// Resets after the program has exited: requests without a reply must be sent again.
    pub(super) fn restart(&mut self) {
        self.ahead.retain(|it| matches!(it.early_reply, Some(Classified::Reply(_))));
        self.wrote(self.unwritten.len());
    }
}

/// Returns the ids that the first object in a line may be replying to.
fn replied_ids(line: &str) -> Vec<u64> {
    let object = &line[line.find('{').unwrap_or(line.len())..];
    let tokens: Vec<_> = json::tokens(object).filter(|it| it.0 == 1).map(|it| it.1).collect();
    let id = |member: &[&str]| match member {
        ["\"done\"" | "\"failed\"" | "\"retry\"", ":", id] => {
            id.trim_matches('"').trim_end_matches(".0").parse().ok()
        }
        _ => None,
    };
    tokens.windows(3).filter_map(id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{message::Origin, process::Failure};

    fn message(id: u128) -> Message {
        let (key, data) = Default::default();
        Message { id: MessageId(id), key, data, origin: Origin::default(), hops: 1 }
    }

    #[test]
    fn a_message_is_sent_again_only_if_its_state_or_its_program_changed() {
        let mut requests = Requests::default();
        (1..=4).for_each(|id| requests.send_ahead(&message(id), None));
        let first = requests.begin(&message(1), None);
        assert!(first.id == 1 && !requests.is_written(&first));
        requests.wrote(requests.unwritten().iter().position(|it| *it == b'\n').unwrap() + 1);
        assert!(requests.is_written(&first));
        assert_eq!(requests.begin(&message(2), Some(&"newer".into())).id, 5);
        assert!(requests.keep_early_reply(br#"{"done": 4}"#));
        requests.restart();
        assert!(requests.unwritten().is_empty());
        assert_eq!([3, 4].map(|id| requests.begin(&message(id), None).id), [6, 4]);
    }

    #[test]
    fn the_first_proper_reply_is_kept() {
        let mut requests = Requests::default();
        requests.send_ahead(&message(1), None);
        for (line, is_kept) in [
            (r#"progress {"done": 1, "total": 9}"#, false),
            (r#"{"done": 2, "out": [{"data": {"done": 1}}]}"#, false),
            (r#"working... {"done": 1}"#, true),
            (r#"{"why": "busy", "retry": "1"}"#, true),
            (r#"{"done": 1}"#, true),
        ] {
            assert_eq!(requests.keep_early_reply(line.as_bytes()), is_kept, "{line}");
        }
        let expected = Classified::Reply(Err(Failure::retry("busy")));
        assert_eq!(requests.begin(&message(1), None).early_reply, Some(expected));
    }
}
