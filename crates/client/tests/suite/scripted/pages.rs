//! Listings with empty pages, expired tokens, and coordinators without `ListService`.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;
use quorate_client::{Client, ClientConfig, entries};
use quorate_core::Key;
use quorate_proto::{
    ErrorDetails, Reason,
    v1::{
        self,
        list_service_server::{ListService, ListServiceServer},
    },
};
use tonic::{
    Request, Response, Status,
    transport::{Server, server::TcpIncoming},
};

use crate::scripted::server::{Coordinator, End, Step, client, header};

/// The expected tokens, each with its response.
struct Pages(Mutex<VecDeque<(&'static str, Result<v1::ListPageResponse, Status>)>>);

#[tonic::async_trait]
impl ListService for Pages {
    async fn page(
        &self,
        request: Request<v1::ListPageRequest>,
    ) -> Result<Response<v1::ListPageResponse>, Status> {
        let (token, response) = self.0.lock().pop_front().unwrap();
        assert_eq!(request.get_ref().page_token, token);
        response.map(Response::new)
    }
}

fn range(revision: u64, keys: &[&'static str], more: bool) -> v1::RangeResponse {
    let record = |key: &&'static str| v1::Record {
        key: Some(Key::entry(*key).into()),
        created: 1,
        modified: 1,
        version: 1,
        value: Some(v1::record::Value::Entry("v".into())),
        ..Default::default()
    };
    let records = keys.iter().map(record).collect();
    v1::RangeResponse { header: Some(header(revision)), records, more, count: 0 }
}

fn page(revision: u64, keys: &[&'static str], next: &str) -> v1::ListPageResponse {
    let mut page = v1::ListPageResponse::default();
    page.list = Some(v1::list_page_response::List::Range(range(revision, keys, !next.is_empty())));
    page.next_page_token = next.to_owned();
    page
}

async fn all_keys(endpoint: String) -> (u64, String) {
    // A retry would consume a step of the script.
    let mut config = ClientConfig::new([endpoint]).with_timeout(Duration::from_secs(60));
    config.attempt_timeout = config.timeout;
    let all = Client::new(config).unwrap().keys(entries("")).all().await.unwrap();
    (all.revision().get(), all.value.iter().map(|(key, _)| key.text()).collect())
}

#[tokio::test]
async fn an_expired_listing_restarts_and_an_empty_page_does_not_end_it() {
    let script = [
        ("", Ok(page(1, &["a"], "1"))),
        ("1", Err(ErrorDetails::new(Reason::Compacted, "expired").into())),
        ("", Ok(page(2, &["b"], "2"))),
        ("2", Ok(page(2, &[], "3"))),
        ("3", Ok(page(2, &["c"], ""))),
    ];
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let endpoint = incoming.local_addr().unwrap().to_string();
    let service = ListServiceServer::new(Pages(Mutex::new(script.into())));
    let server = tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
    assert_eq!(all_keys(endpoint).await, (2, "bc".to_owned()));
    server.abort();
}

#[tokio::test]
async fn an_older_coordinator_is_read_by_key() {
    let steps = [range(1, &["a"], true), range(1, &["b"], false)].map(Step::Range);
    let coordinator = Coordinator::start(steps).await;
    assert_eq!(all_keys(coordinator.endpoint()).await, (1, "ab".to_owned()));
}

/// Pages of two revisions, and then these streams.
fn changing(streams: impl IntoIterator<Item = Step>) -> impl Iterator<Item = Step> {
    [range(1, &["a"], true), range(2, &["b"], false)].map(Step::Range).into_iter().chain(streams)
}

/// A snapshot that is cut off with `failure`, if there is one.
fn snapshot(revision: u64, keys: &[&'static str], failure: Option<Reason>) -> Step {
    let event =
        |kind: v1::EventType| v1::Event { r#type: kind.into(), revision, ..Default::default() };
    let records = range(revision, keys, false).records;
    let mut events = vec![v1::Event { records, ..event(v1::EventType::Snapshot) }];
    events.extend(failure.is_none().then(|| event(v1::EventType::SnapshotEnd)));
    let message =
        v1::WatchResponse { header: Some(header(revision)), events, ..Default::default() };
    let end = failure.map_or(End::Hang, |it| End::Fail(ErrorDetails::new(it, "cut off").into()));
    Step::Stream(vec![message], end)
}

#[tokio::test]
async fn pages_of_two_revisions_give_way_to_one_whole_snapshot() {
    let streams = [
        snapshot(3, &["c"], Some(Reason::Compacted)),
        snapshot(4, &["d"], Some(Reason::NoQuorum)),
        snapshot(5, &["e"], None),
        snapshot(5, &["e"], None),
    ];
    let coordinator = Coordinator::start(changing(streams)).await;
    assert_eq!(all_keys(coordinator.endpoint()).await, (5, "e".to_owned()));
}

#[tokio::test]
async fn a_list_fails_if_no_snapshot_is_finished() {
    let streams = (0..8).map(|_| snapshot(3, &["c"], Some(Reason::Compacted)));
    let coordinator = Coordinator::start(changing(streams)).await;
    let error = client(&[coordinator.endpoint()]).keys(entries("")).all().await.unwrap_err();
    assert!(error.message().contains("history_bytes_max"), "{error}");
}
