//! `StoreService.Pipeline`: many calls on one stream.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use quorate_proto::{
    ErrorDetails,
    v1::{self, pipelined_answer::Answer, pipelined_call::Request as Asked},
};
use quorate_testkit::{SimCluster, internal::simulated};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::clients::{Clients, entry, prefixed, put_request};

/// The two directions of a pipeline.
pub(crate) struct Pipeline {
    pub(crate) requests: mpsc::Sender<v1::PipelineRequest>,
    pub(crate) responses: Streaming<v1::PipelineResponse>,
}

impl Pipeline {
    pub(crate) async fn open(clients: &Clients) -> Self {
        let (requests, sent) = mpsc::channel(1);
        let responses = clients.store.clone().pipeline(ReceiverStream::new(sent)).await.unwrap();
        Self { requests, responses: responses.into_inner() }
    }

    pub(crate) async fn send(&self, calls: impl IntoIterator<Item = (u64, Option<Asked>)>) {
        let call = |(id, request)| v1::PipelinedCall { id, timeout_ms: 0, cluster_id: 0, request };
        let calls = calls.into_iter().map(call).collect();
        self.requests.send(v1::PipelineRequest { calls }).await.unwrap();
    }

    /// Reads `count` responses, and returns them by the id of their call.
    pub(crate) async fn answers(&mut self, count: usize) -> BTreeMap<u64, Answer> {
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

#[tokio::test(crate = "simulated")]
async fn pipelined_calls_get_the_same_responses_as_unary_calls() {
    // A low limit, so that most of the calls below wait for a slot.
    let cluster = SimCluster::serving_with(3, |server| {
        server.limits.connection_streams_max = 4;
    })
    .await;
    let clients = Clients::of(&cluster, 2);
    let mut pipeline = Pipeline::open(&clients).await;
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
    assert!(pipeline.responses.next().await.is_none(), "it ends when the client closes its side");
    cluster.shutdown().await;
}
