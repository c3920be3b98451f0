//! Many calls on one stream: what they return, how they fail, and how the stream ends.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use quorate_core::MemberId;
use quorate_proto::{
    ErrorDetails,
    v1::{self, pipelined_answer::Answer, pipelined_call::Request as Asked},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::{
    clients::{Clients, entry, prefixed, put_request},
    common::{start_cluster, start_cluster_with},
    http::metric,
};

struct Pipeline {
    requests: mpsc::Sender<v1::PipelineRequest>,
    responses: Streaming<v1::PipelineResponse>,
}

impl Pipeline {
    async fn open(clients: &Clients) -> Self {
        let (requests, sent) = mpsc::channel(1);
        let responses = clients.store.clone().pipeline(ReceiverStream::new(sent)).await.unwrap();
        Self { requests, responses: responses.into_inner() }
    }

    async fn send(&self, calls: impl IntoIterator<Item = (u64, Option<Asked>)>) {
        let call = |(id, request)| v1::PipelinedCall { id, timeout_ms: 0, request };
        let calls = calls.into_iter().map(call).collect();
        self.requests.send(v1::PipelineRequest { calls }).await.unwrap();
    }

    /// So many answers, by id.
    async fn answers(&mut self, count: usize) -> BTreeMap<u64, Answer> {
        let mut answers = BTreeMap::new();
        while answers.len() < count {
            let response = self.responses.next().await.unwrap().unwrap();
            for v1::PipelinedAnswer { id, answer } in response.answers {
                assert!(answers.insert(id, answer.unwrap()).is_none(), "two answers to {id}");
            }
        }
        answers
    }
}

fn failure(answer: &Answer) -> &v1::PipelinedFailure {
    match answer {
        Answer::Failure(failure) => failure,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_on_a_stream_are_answered_as_those_that_come_alone() {
    let cluster = start_cluster_with(3, |config| {
        config.limits.connection_streams_max = 4;
    })
    .await;
    let clients = Clients::of(cluster.node(2)).await;
    let mut pipeline = Pipeline::open(&clients).await;
    // More at once than may be under way.
    let puts = (0..100).map(|id| (id, Some(Asked::Put(put_request(entry("key"), "value")))));
    pipeline.send(puts).await;
    let revisions = pipeline.answers(100).await.into_values().map(|answer| match answer {
        Answer::Put(put) => put.header.unwrap().revision,
        other => panic!("{other:?}"),
    });
    let mut revisions: Vec<u64> = revisions.collect();
    revisions.sort_unstable();
    revisions.dedup();
    assert_eq!(revisions.len(), 100, "each write has a revision of its own");

    let range = v1::RangeRequest { selector: Some(prefixed("key")), ..v1::RangeRequest::default() };
    let delete =
        v1::DeleteRequest { selector: Some(prefixed("nothing")), ..v1::DeleteRequest::default() };
    let wrong = put_request(entry(""), "value");
    let alone = clients.store.clone().put(wrong.clone()).await.unwrap_err();
    let calls = [
        Some(Asked::Range(range)),
        Some(Asked::Delete(delete)),
        Some(Asked::Transaction(v1::TransactionRequest::default())),
        Some(Asked::Put(wrong)),
        None,
    ];
    pipeline.send((0..).zip(calls)).await;
    let answers = pipeline.answers(5).await;
    match &answers[&0] {
        Answer::Range(range) => assert_eq!((range.count, range.records[0].version), (1, 100)),
        other => panic!("{other:?}"),
    }
    assert!(matches!(&answers[&1], Answer::Delete(deleted) if deleted.header.is_some()));
    assert!(matches!(&answers[&2], Answer::Transaction(done) if done.header.is_some()));
    let refused = failure(&answers[&3]);
    let (code, message) = (Code::from_i32(refused.code), refused.message.clone());
    let status = Status::with_details(code, message, refused.details.clone());
    assert_eq!((status.code(), status.message()), (alone.code(), alone.message()));
    assert_eq!(ErrorDetails::from_status(&status), ErrorDetails::from_status(&alone));
    assert_eq!(Code::from_i32(failure(&answers[&4]).code), Code::Unimplemented);

    drop(pipeline.requests);
    assert!(pipeline.responses.next().await.is_none(), "it ends when its client has ended it");
    cluster.shutdown().await;
}

/// What is not read is not made either: a client costs no more than the calls that it may have under way.
#[tokio::test(flavor = "multi_thread")]
async fn who_does_not_read_answers_keeps_nobody_else_waiting() {
    const CALLS: usize = 200;
    let cluster = start_cluster_with(1, |config| {
        config.limits.connection_streams_max = 4;
    })
    .await;
    let (slow, quick) = (Clients::of(cluster.node(1)).await, Clients::of(cluster.node(1)).await);
    quick.put("large", &"x".repeat(512 << 10)).await.unwrap();
    let range = |id| {
        let selector = Some(prefixed("large"));
        (id, Some(Asked::Range(v1::RangeRequest { selector, ..v1::RangeRequest::default() })))
    };
    let mut pipeline = Pipeline::open(&slow).await;
    pipeline.send((0..CALLS as u64).map(range)).await;
    let ranges = "quorate_rpc_requests_total{code=\"OK\",method=\"StoreService/Range\"}";
    let mut answered = 0.0;
    loop {
        for _ in 0..10 {
            quick.put("key", "value").await.unwrap();
        }
        let now = metric(cluster.node(1), ranges).await;
        if now > 0.0 && now == answered {
            break;
        }
        answered = now;
    }
    assert!(answered < 50.0, "{answered} answers were made that nobody reads");
    assert_eq!(pipeline.answers(CALLS).await.len(), CALLS, "they come when they are read");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_that_stops_says_so_and_answers_what_it_was_sent() {
    let mut cluster = start_cluster(3).await;
    let clients = Clients::of(cluster.node(3)).await;
    let mut pipeline = Pipeline::open(&clients).await;
    pipeline.send([(1, Some(Asked::Put(put_request(entry("key"), "value"))))]).await;
    assert_eq!(pipeline.answers(1).await.len(), 1);
    let stopping = tokio::spawn(async move { cluster.stop(MemberId(3)).await.map(|()| cluster) });
    let told = pipeline.responses.next().await.unwrap().unwrap();
    assert!(told.ending && told.answers.is_empty(), "{told:?}");
    pipeline.send([(2, Some(Asked::Put(put_request(entry("key"), "late"))))]).await;
    assert!(pipeline.answers(1).await.contains_key(&2), "whatever came of it");
    drop(pipeline.requests);
    assert!(pipeline.responses.next().await.is_none());
    stopping.await.unwrap().unwrap().shutdown().await;
}
