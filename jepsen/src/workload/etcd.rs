//! The calls of the workloads `register` and `watch` through etcd's API.
//!
//! Owns their requests, and what their responses and errors prove. Must not know which calls are made.

use std::time::Duration;

use quorate_core::{ClusterId, LogIndex, MemberId, RestoreEpoch, Revision, Term};
use quorate_etcd_api::{
    etcdserverpb::{
        self as pb,
        compare::{CompareTarget, TargetUnion},
        kv_client::KvClient,
        request_op::Request,
        response_op::Response,
        watch_client::WatchClient,
        watch_request::RequestUnion,
    },
    mvccpb::{self, event::EventType},
};
use quorate_proto::convert::ResumeToken;
use tokio_stream::{StreamExt as _, wrappers::IntervalStream};
use tonic::{Status, Streaming, transport::Channel};

use super::{
    client::{Reads, Unanswered, deadline},
    stream::{Message, PROGRESS_EVERY, ended},
};
use crate::history::{
    Answer, Call, KeyId, Seen, Stamp, Value,
    kv::KvAnswer,
    stream::{Asked, Change, Held, StreamStart, StreamStep, Told},
};

/// The only errors which prove that a write did not happen.
const NOT_APPLIED: [&str; 2] = ["etcdserver: no leader", "etcdserver: too many requests"];

/// Makes a call on a register.
pub(super) async fn call(
    channel: Channel,
    key: KeyId,
    call: Call,
    reads: Reads,
    within: Duration,
) -> Result<(Answer, Stamp), Unanswered> {
    let (mut kv, key) = (KvClient::new(channel), key.to_string());
    let get = pb::RangeRequest { key: key.clone().into(), ..Default::default() };
    let (answer, header) = match call {
        Call::Read => {
            let get = pb::RangeRequest { serializable: reads == Reads::Local, ..get };
            let response = kv.range(deadline(get, within)).await.map_err(unanswered)?.into_inner();
            (Answer::Read { seen: response.kvs.first().map(seen) }, response.header)
        }
        Call::Write { value } => {
            let response = kv.put(deadline(put(&key, value), within)).await.map_err(unanswered)?;
            (Answer::Written, response.into_inner().header)
        }
        Call::Cas { expected, value } => {
            let txn = pb::TxnRequest {
                compare: vec![holds(&key, expected)],
                success: vec![operation(Request::RequestPut(put(&key, value)))],
                failure: vec![operation(Request::RequestRange(get))],
            };
            let response = kv.txn(deadline(txn, within)).await.map_err(unanswered)?.into_inner();
            let answer = match response.responses.first().and_then(|it| it.response.as_ref()) {
                _ if response.succeeded => Answer::Swapped,
                Some(Response::ResponseRange(got)) => {
                    Answer::Mismatch { seen: got.kvs.first().map(seen) }
                }
                _ => return Err(Unanswered::malformed("the result of its read")),
            };
            (answer, response.header)
        }
    };
    Ok((answer, stamp(header)?))
}

/// Changes keys in one transaction.
pub(super) async fn write(
    channel: Channel,
    puts: &[(String, Value)],
    deletes: &[String],
    within: Duration,
) -> Result<(KvAnswer, Stamp), Unanswered> {
    let puts = puts.iter().map(|(key, value)| Request::RequestPut(put(key, *value)));
    let deletes = deletes.iter().map(|key| {
        let delete = pb::DeleteRangeRequest { key: key.clone().into(), ..Default::default() };
        Request::RequestDeleteRange(delete)
    });
    let success = puts.chain(deletes).map(operation).collect();
    let txn = deadline(pb::TxnRequest { success, ..Default::default() }, within);
    let response = KvClient::new(channel).txn(txn).await.map_err(unanswered)?;
    Ok((KvAnswer::Written, stamp(response.into_inner().header)?))
}

/// One watch on a stream of its own, which asks for progress regularly.
pub(super) struct Watch {
    /// What comes before the changes: the listing, or where a watch from "now" starts.
    first: Option<Message>,
    responses: Streaming<pb::WatchResponse>,
}

impl Watch {
    /// Returns once it is created. A snapshot is a listing, and a watch from the next revision.
    pub(super) async fn open(channel: Channel, asked: &Asked) -> Result<Self, Status> {
        let mut end = asked.prefix.clone().into_bytes();
        end.last_mut().into_iter().for_each(|last| *last += 1);
        let (key, range_end) = (asked.prefix.clone().into(), end.into());
        let all = pb::RangeRequest { key, range_end, ..Default::default() };
        let (mut start, mut first) = (asked.start.first(), None);
        if asked.start == StreamStart::Snapshot {
            let listed = KvClient::new(channel.clone()).range(all.clone()).await?.into_inner();
            let revision = revision(listed.header.unwrap_or_default().revision);
            let records = listed.kvs.iter().map(|it| Held { key: name(it), seen: seen(it) });
            let snapshot = StreamStep::Snapshot { revision, records: records.collect() };
            let steps = vec![snapshot, StreamStep::SnapshotEnd { revision }];
            (start, first) = (Some(revision.next()), Some((steps, Some(token(revision)))));
        }
        let create = RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: all.key,
            range_end: all.range_end,
            start_revision: start.map_or(0, |it| it.get().cast_signed()),
            prev_kv: asked.with_previous,
            ..Default::default()
        });
        let progress = IntervalStream::new(tokio::time::interval(PROGRESS_EVERY))
            .map(|_| RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        let requests = tokio_stream::once(create).chain(progress);
        let requests = requests.map(|it| pb::WatchRequest { request_union: Some(it) });
        let mut responses = WatchClient::new(channel).watch(requests).await?.into_inner();
        let created = match responses.message().await? {
            Some(it) if it.created && !it.canceled => it.header.unwrap_or_default().revision,
            other => return Err(Status::unavailable(format!("not created: {other:?}"))),
        };
        if start.is_none() {
            first = Some((Vec::new(), Some(token(revision(created)))));
        }
        Ok(Self { first, responses })
    }

    /// The next message, or how the stream has ended.
    pub(super) async fn next(&mut self) -> Result<Message, Told> {
        if let Some(first) = self.first.take() {
            return Ok(first);
        }
        let response = self.responses.message().await.map_err(|status| ended(&status))?;
        let response = response.ok_or_else(|| ended(&Status::unavailable("it ended")))?;
        if response.canceled {
            let oldest = Some(revision(response.compact_revision)).filter(|it| it.get() > 0);
            let reason = Some(if oldest.is_some() { "COMPACTED" } else { "CANCELED" }.to_owned());
            return Err(Told::Ended { reason, oldest, error: response.cancel_reason });
        }
        // Like etcd's clients, it resumes after the last event or the last progress.
        let mut through = revision(response.header.unwrap_or_default().revision);
        let mut steps = Vec::new();
        for events in response.events.chunk_by(|one, next| made_at(one) == made_at(next)) {
            through = made_at(&events[0]);
            let changes = events.iter().map(change).collect();
            steps.push(StreamStep::Changes { revision: through, changes });
        }
        if steps.is_empty() {
            steps.push(StreamStep::Progress { revision: through });
        }
        Ok((steps, Some(token(through))))
    }
}

fn unanswered(status: Status) -> Unanswered {
    Unanswered {
        error: format!("{:?} {}", status.code(), status.message()),
        not_applied: NOT_APPLIED.contains(&status.message()),
        by_the_server: status.message().starts_with("etcdserver: "),
    }
}

fn put(key: &str, value: Value) -> pb::PutRequest {
    let (key, value) = (key.to_owned().into(), value.to_string().into());
    pb::PutRequest { key, value, ..Default::default() }
}

fn holds(key: &str, expected: Option<Value>) -> pb::Compare {
    let (target, operand) = match expected {
        Some(value) => (CompareTarget::Value, TargetUnion::Value(value.to_string().into())),
        None => (CompareTarget::Version, TargetUnion::Version(0)),
    };
    let key = key.to_owned().into();
    pb::Compare { key, target: target.into(), target_union: Some(operand), ..Default::default() }
}

const fn operation(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

const fn revision(number: i64) -> Revision {
    Revision(number.cast_unsigned())
}

/// Here only its revision counts.
const fn token(revision: Revision) -> ResumeToken {
    ResumeToken { cluster_id: ClusterId(0), restore_epoch: RestoreEpoch(0), revision }
}

fn stamp(header: Option<pb::ResponseHeader>) -> Result<Stamp, Unanswered> {
    let header = header.ok_or_else(|| Unanswered::malformed("a header"))?;
    Ok(Stamp {
        cluster: ClusterId(header.cluster_id),
        member: MemberId(header.member_id),
        term: Term(header.raft_term),
        revision: revision(header.revision),
        log_index: LogIndex(0),
    })
}

fn name(record: &mvccpb::KeyValue) -> String {
    String::from_utf8_lossy(&record.key).into_owned()
}

fn seen(record: &mvccpb::KeyValue) -> Seen {
    let (modified, version) = (revision(record.mod_revision), record.version.cast_unsigned());
    Seen { value: Value::read(&record.value), modified, version }
}

fn made_at(event: &mvccpb::Event) -> Revision {
    revision(event.kv.as_ref().map_or(0, |it| it.mod_revision))
}

fn change(event: &mvccpb::Event) -> Change {
    let current = event.kv.as_ref().filter(|_| event.r#type() == EventType::Put);
    Change {
        key: event.kv.as_ref().map(name).unwrap_or_default(),
        current: current.map(seen),
        created: current.is_some_and(|it| it.create_revision == it.mod_revision),
        previous: event.prev_kv.as_ref().map(seen),
    }
}

#[cfg(test)]
mod tests {
    use quorate_etcd_api::Error;

    use super::*;

    #[test]
    fn a_timeout_or_a_broken_connection_leaves_the_outcome_unknown() {
        let is_not_applied = |status: Status| unanswered(status).not_applied;
        assert!(is_not_applied(Error::NoLeader.into()));
        assert!(is_not_applied(Error::TooManyRequests.into()));
        assert!(!is_not_applied(Error::Timeout.into()));
        assert!(!is_not_applied(Status::unavailable("broken pipe")));
    }
}
