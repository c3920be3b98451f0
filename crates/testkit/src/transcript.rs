//! Records a simulated cluster's messages and state changes as lines that a reader can follow.
//!
//! A request is recorded when it is sent, and a response when it arrives. Nothing is recorded, or
//! formatted, outside a [`Recording`].

use std::{collections::BTreeSet, fmt::Write as _, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body::Frame;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use prost::Message;
use quorate_control::coordinator::Coordinator;
use quorate_core::{Change, MemberId, Record, Revision, SessionId, Term};
use quorate_proto::v1::{self, pipelined_answer::Answer, pipelined_call::Request};
use quorate_replica::outcome::Role;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;

use crate::SimCluster;

/// A pause of this length between two lines gets a line of its own.
const GAP_MIN: Duration = Duration::from_millis(200);

/// The record of one network. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Transcript(Arc<Mutex<Shared>>);

#[derive(Default)]
struct Shared {
    /// `None` outside a recording.
    lines: Option<Vec<Line>>,
    /// The members that are followed, as they were last seen.
    members: Vec<(Coordinator, Role, Term)>,
    /// The newest revision that any of them has applied.
    revision: Revision,
    serials: BTreeSet<(SessionId, u64)>,
    resent: u64,
}

struct Line {
    at: Instant,
    from: MemberId,
    to: Option<MemberId>,
    topic: String,
    text: String,
}

/// Records the calls of one client to one server.
#[derive(Clone)]
pub(crate) struct Tap {
    transcript: Transcript,
    client: MemberId,
    server: MemberId,
}

/// A recording in progress.
pub struct Recording {
    transcript: Transcript,
    _sampling: AbortOnDropHandle<()>,
}

impl Transcript {
    pub(crate) fn tap(&self, client: MemberId, server: MemberId) -> Tap {
        Tap { transcript: self.clone(), client, server }
    }

    /// How often a client has sent a write again with the same sequence number.
    pub(crate) fn resent(&self) -> u64 {
        self.0.lock().resent
    }

    fn add(
        &self,
        from: MemberId,
        to: Option<MemberId>,
        topic: &str,
        text: impl FnOnce() -> String,
    ) {
        let shared = &mut *self.0.lock();
        if shared.lines.is_some() {
            shared.sample();
            shared.push(from, to, topic, text());
        }
    }
}

impl Shared {
    fn push(&mut self, from: MemberId, to: Option<MemberId>, topic: &str, text: String) {
        let line = Line { at: Instant::now(), from, to, topic: topic.to_owned(), text };
        self.lines.get_or_insert_default().push(line);
    }

    /// Records new roles, and each revision at the member that applies it first.
    fn sample(&mut self) {
        let mut members = std::mem::take(&mut self.members);
        for (coordinator, role, term) in &mut members {
            let (id, status) = (coordinator.member_id(), coordinator.status());
            if (status.role, status.term) != (*role, *term) {
                (*role, *term) = (status.role, status.term);
                self.push(id, None, "role", format!("is {role:?} in term {term}").to_lowercase());
            }
            for event in coordinator.view().state.history().from(self.revision.next()) {
                self.revision = event.revision;
                let changes: Vec<_> = event.changes.iter().map(Describe::describe).collect();
                let text = format!("applies revision {}: {}", event.revision, changes.join(", "));
                self.push(id, None, "apply", text);
            }
        }
        self.members = members;
    }
}

impl Recording {
    pub(crate) fn start(cluster: &SimCluster) -> Self {
        let transcript = cluster.network().transcript().clone();
        let coordinators = || cluster.nodes().map(|node| node.coordinator().clone());
        let mut shared = transcript.0.lock();
        shared.lines = Some(Vec::new());
        let revisions = coordinators().map(|it| it.view().state.revision());
        shared.revision = revisions.max().unwrap_or_default();
        let seen = coordinators().map(|it| (it.status(), it));
        shared.members = seen.map(|(status, it)| (it, status.role, status.term)).collect();
        drop(shared);
        let sampled = transcript.clone();
        let sampling = tokio::spawn(async move {
            loop {
                sleep(Duration::from_millis(1)).await;
                sampled.0.lock().sample();
            }
        });
        Self { transcript, _sampling: AbortOnDropHandle::new(sampling) }
    }

    /// Adds a line of the test's own: what it does to a host, or what a program sees.
    pub fn note(&self, host: MemberId, text: impl Into<String>) {
        self.transcript.add(host, None, "note", || text.into());
    }

    /// Returns the notes, and the lines about `topics` between hosts that have `names`. A topic is
    /// `role`, `apply` or the name of a call.
    #[must_use]
    pub fn finish(self, names: &[(MemberId, &str)], topics: &[&str]) -> String {
        let mut shared = self.transcript.0.lock();
        shared.sample();
        shared.members.clear();
        let name = |id| names.iter().find(|(it, _)| *it == id).map(|(_, name)| *name);
        let (mut text, mut last) = (String::new(), None);
        for line in shared.lines.take().unwrap_or_default() {
            let hosts = match (name(line.from), line.to.map(name)) {
                _ if line.topic != "note" && !topics.contains(&line.topic.as_str()) => continue,
                (Some(from), None) => from.to_owned(),
                (Some(from), Some(Some(to))) => format!("{from} -> {to}"),
                _ => continue,
            };
            let gap = line.at - last.replace(line.at).unwrap_or(line.at);
            // Writing to a string cannot fail.
            if gap >= GAP_MIN {
                _ = writeln!(text, "... {:.1} s", gap.as_secs_f64());
            }
            _ = writeln!(text, "{hosts:<22} {}", line.text.trim_end());
        }
        text
    }
}

impl Tap {
    pub(crate) fn request(&self, call: &str, request: &impl Describe) {
        let text = || format!("{call} {}", request.describe());
        self.transcript.add(self.client, Some(self.server), call, text);
    }

    pub(crate) fn response(&self, call: &str, response: &impl Describe) {
        let text = || format!("{call}: {}", response.describe());
        self.transcript.add(self.server, Some(self.client), call, text);
    }

    /// Records the messages in the body of a gRPC request.
    pub(crate) fn calls(&self, path: &str, body: Body) -> Body {
        self.inspect(path, body, |tap, method, message| {
            let Some(pipelined) = decode::<v1::PipelineRequest>(method, message) else {
                return tap.request(method, &String::new());
            };
            for request in pipelined.calls.into_iter().filter_map(|call| call.request) {
                let (name, context) = match request {
                    Request::Range(_) => ("Range", None),
                    Request::Put(it) => ("Put", it.context),
                    Request::Delete(it) => ("Delete", it.context),
                    Request::Transaction(it) => ("Transaction", it.context),
                };
                let serial = context.and_then(|it| Some((it.session?.into(), it.serial)));
                if let Some(serial) = serial {
                    let shared = &mut *tap.transcript.0.lock();
                    shared.resent += u64::from(!shared.serials.insert(serial));
                }
                let text =
                    serial.map(|(session, serial)| format!("session={session} serial={serial}"));
                tap.request(name, &text.unwrap_or_default());
            }
        })
    }

    /// Records the messages in the body of a gRPC response.
    pub(crate) fn responses(&self, path: &str, body: Body) -> Body {
        self.inspect(path, body, |tap, method, message| {
            if tap.transcript.0.lock().lines.is_none() {
                return;
            }
            let Some(pipelined) = decode::<v1::PipelineResponse>(method, message) else {
                return tap.response(method, &"ok".to_owned());
            };
            for answer in pipelined.answers.into_iter().filter_map(|it| it.answer) {
                let (name, header) = match answer {
                    Answer::Range(it) => ("Range", it.header),
                    Answer::Put(it) => ("Put", it.header),
                    Answer::Delete(it) => ("Delete", it.header),
                    Answer::Transaction(it) => ("Transaction", it.header),
                    Answer::Failure(it) => return tap.response("Failure", &it.message),
                };
                tap.response(name, &format!("revision {}", header.unwrap_or_default().revision));
            }
        })
    }

    fn inspect(&self, path: &str, body: Body, each: fn(&Self, &str, &[u8])) -> Body {
        let (tap, method) = (self.clone(), path.rsplit('/').next().unwrap_or(path).to_owned());
        Body::new(body.map_frame(move |frame: Frame<Bytes>| {
            // A frame has whole messages, each after a flag and its length.
            let mut rest = frame.data_ref().map_or(&[][..], |data| data);
            while let Some(([_, length @ ..], tail)) = rest.split_first_chunk::<5>()
                && let Some((message, tail)) =
                    tail.split_at_checked(u32::from_be_bytes(*length) as usize)
            {
                each(&tap, &method, message);
                rest = tail;
            }
            frame
        }))
    }
}

fn decode<M: Message + Default>(method: &str, message: &[u8]) -> Option<M> {
    (method == "Pipeline").then(|| M::decode(message).ok())?
}

/// What a trace says about a message.
pub(crate) trait Describe {
    fn describe(&self) -> String;
}

macro_rules! describe {
    ($($message:ty: |$it:pat_param| $text:expr;)*) => {$(
        impl Describe for $message {
            fn describe(&self) -> String {
                let $it = self;
                $text.into()
            }
        }
    )*};
}

describe! {
    String: |it| it.clone();
    v1::VoteRequest: |it| format!("term={} last={}", term(it.vote), index(it.last));
    v1::VoteResponse: |it| if it.granted { "granted" } else { "refused" };
    v1::AppendRequest: |it| {
        let entries: Vec<_> = it.entries.iter().map(|entry| index(entry.id)).collect();
        format!("term={} entries={entries:?} commit={}", term(it.vote), index(it.commit))
    };
    v1::AppendResponse: |it| match &it.result {
        Some(v1::append_response::Result::Conflict(at)) => format!("conflict at {}", at.index),
        Some(v1::append_response::Result::HigherVote(vote)) => format!("term is {}", vote.term),
        _ => "ok".to_owned(),
    };
    v1::PeerTransferRequest: |it| format!("last={}", index(it.last));
    v1::PeerTransferResponse: |it| if it.accepted { "accepted" } else { "refused" };
    v1::ProposeRequest: |it| format!("commands={}", it.commands.len());
    v1::ProposeResponse: |it| format!("replies={}", it.replies.len());
    v1::ReadIndexRequest: |_| "";
    v1::ReadIndexInTermRequest: |it| format!("term={}", it.term);
    v1::ReadIndexResponse: |it| match it.result {
        Some(v1::read_index_response::Result::Index(index)) => format!("index {index}"),
        _ => "refused".to_owned(),
    };
    v1::ForwardedKeepAlives: |it| format!("sessions={}", it.sessions.len());
    v1::ForwardedKeepAlivesResponse: |it| match &it.result {
        Some(v1::forwarded_keep_alives_response::Result::Kept(_)) => "ok",
        _ => "refused",
    };
    Change: |it| match it.current.as_ref().map(|record| &record.value) {
        None => format!("{} deleted", it.key),
        Some(Record::Partition(partition)) => match partition.owner.as_ref().zip(partition.epoch) {
            Some((owner, epoch)) => {
                format!("{} {:?} by {} in epoch {epoch}", it.key, partition.state, owner.worker)
            }
            None => format!("{} {:?}", it.key, partition.state),
        },
        Some(Record::Worker(worker)) => format!("{} {:?}", it.key, worker.state),
        Some(_) => it.key.to_string(),
    };
}

fn term(vote: Option<v1::Vote>) -> u64 {
    vote.unwrap_or_default().term
}

fn index(id: Option<v1::LogId>) -> u64 {
    id.unwrap_or_default().index
}
