//! Listings with empty pages and expired tokens.

use std::collections::VecDeque;

use parking_lot::Mutex;
use quorate_client::entries;
use quorate_core::Key;
use quorate_proto::{
    ErrorDetails, Reason,
    v1::{
        self,
        list_service_server::{ListService, ListServiceServer},
    },
};
use quorate_testkit::internal::simulated;
use tonic::{Request, Response, Status, service::Routes};

use crate::scripted::{
    endpoints::{Endpoint, client},
    server::{Coordinator, End, Step, header},
};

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
    v1::ListPageResponse {
        list: Some(v1::list_page_response::List::Range(range(revision, keys, !next.is_empty()))),
        next_page_token: next.to_owned(),
    }
}

async fn all_keys(endpoint: Endpoint) -> (u64, String) {
    let all = client(&[endpoint]).keys(entries("")).all().await.unwrap();
    (all.revision().get(), all.value.iter().map(|(key, _)| key.text()).collect())
}

#[tokio::test(crate = "simulated")]
async fn an_expired_listing_restarts_and_an_empty_page_does_not_end_it() {
    let script = [
        ("", Ok(page(1, &["a"], "1"))),
        ("1", Err(ErrorDetails::new(Reason::Compacted, "expired").into())),
        ("", Ok(page(2, &["b"], "2"))),
        ("2", Ok(page(2, &[], "3"))),
        ("3", Ok(page(2, &["c"], ""))),
    ];
    let service = ListServiceServer::new(Pages(Mutex::new(script.into())));
    let endpoint = Endpoint::serving(Routes::new(service));
    assert_eq!(all_keys(endpoint).await, (2, "bc".to_owned()));
}

#[tokio::test(crate = "simulated")]
async fn a_listing_that_keeps_expiring_is_paged_by_key() {
    let steps = [range(1, &["a"], true), range(1, &["b"], false)].map(Step::Range);
    let coordinator = Coordinator::new(steps);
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

#[tokio::test(crate = "simulated")]
async fn a_listing_falls_back_to_a_snapshot_if_its_pages_have_different_revisions() {
    let streams = [
        snapshot(3, &["c"], Some(Reason::Compacted)),
        snapshot(4, &["d"], Some(Reason::NoQuorum)),
        snapshot(5, &["e"], None),
        snapshot(5, &["e"], None),
    ];
    let coordinator = Coordinator::new(changing(streams));
    assert_eq!(all_keys(coordinator.endpoint()).await, (5, "e".to_owned()));
}

#[tokio::test(crate = "simulated")]
async fn a_listing_fails_if_every_snapshot_is_compacted() {
    let streams = (0..8).map(|_| snapshot(3, &["c"], Some(Reason::Compacted)));
    let coordinator = Coordinator::new(changing(streams));
    let error = client(&[coordinator.endpoint()]).keys(entries("")).all().await.unwrap_err();
    assert!(error.message().contains("history_bytes_max"), "{error}");
}
