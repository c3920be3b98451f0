//! What gRPC allows a proxy to do, in front of real coordinators.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use http::{Request, Response, StatusCode};
use parking_lot::Mutex;
use quorate_client::{
    Client, Code, ErrorKind, SessionOptions, Start, WriteOutcome,
    access::security::Security,
    internal::{Embedding, InProcess},
};
use quorate_core::MemberId;
use quorate_testkit::{SimCluster, internal::simulated};
use tokio::time::{Instant, sleep};
use tonic::{Status, body::Body, codegen::Service as _};

use crate::simulated::streams::{follow, only_entries};

/// The response that a proxy makes up for a path, if it does not pass the request on.
type Refusal = Box<dyn Fn(&str) -> Option<Response<Body>> + Send>;

/// A client behind a proxy, and that proxy's present rule.
fn behind_proxy(cluster: &SimCluster) -> (Client, Arc<Mutex<Refusal>>) {
    let program = cluster.program().behind_one_address();
    let config = program.client().config().clone();
    let channel = program.channel(MemberId(1));
    let refusal: Arc<Mutex<Refusal>> = Arc::new(Mutex::new(Box::new(|_| None)));
    let rule = refusal.clone();
    let proxy: InProcess =
        Arc::new(move |request: Request<Body>| match rule.lock()(request.uri().path()) {
            Some(response) => sleep(Duration::from_millis(1)).map(|()| response).boxed(),
            None => channel.clone().call(request).map(Result::unwrap).boxed(),
        });
    let mut embedding = Embedding::default();
    embedding.in_process = Some(Arc::new(move |_| proxy.clone()));
    (embedding.client(config, Security::default()).unwrap(), refusal)
}

fn page(status: StatusCode) -> Response<Body> {
    Response::builder().status(status).body(Body::new("<html>".to_owned())).unwrap()
}

/// As Envoy translates its 404 for a gRPC client.
fn unimplemented() -> Response<Body> {
    Status::unimplemented("").into_http()
}

#[tokio::test(crate = "simulated")]
async fn calls_watches_and_sessions_outlast_a_proxy_without_a_route() {
    let cluster = SimCluster::serving(3).await;
    let responses: [fn() -> Response<Body>; 3] =
        [|| page(StatusCode::NOT_FOUND), || page(StatusCode::BAD_GATEWAY), unimplemented];
    for response in responses {
        let (client, refusal) = behind_proxy(&cluster);
        let session = client.open_session(SessionOptions::default()).await.unwrap();
        sleep(Duration::from_secs(3)).await;

        let until = Instant::now() + Duration::from_secs(2);
        *refusal.lock() = Box::new(move |_| (Instant::now() < until).then(response));
        let mut watch = client.watch(only_entries(Start::Snapshot));
        let (first, written) = tokio::join!(watch.next(), client.put("key", "value"));
        first.unwrap();
        assert!(Instant::now() >= until);
        let last = client.put("key", "later").await.unwrap().revision();
        assert!(written.unwrap().revision() < last);
        assert_eq!(follow(watch, last).await.last(), Some(&last));

        sleep(SessionOptions::default().ttl).await;
        assert!(session.is_valid());
    }
}

/// The code `UNIMPLEMENTED` tells the user to upgrade, and is not retried.
#[tokio::test(crate = "simulated")]
async fn a_call_is_unimplemented_only_if_a_coordinator_serves_other_calls() {
    let cluster = SimCluster::serving(3).await;
    let (client, refusal) = behind_proxy(&cluster);

    *refusal.lock() = Box::new(|_| Some(page(StatusCode::NOT_FOUND)));
    let error = client.list_quotas().await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::Unavailable, Code::Unavailable));
    assert!(error.message().contains("404 Not Found"), "{error}");

    *refusal.lock() = Box::new(|_| Some(unimplemented()));
    let error = client.list_quotas().await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::Unavailable, Code::Unavailable));

    // The route comes back between the call and the probe.
    let is_first = Mutex::new(true);
    *refusal.lock() = Box::new(move |_| std::mem::take(&mut *is_first.lock()).then(unimplemented));
    client.members().await.unwrap();

    *refusal.lock() = Box::new(|path| path.contains("ClusterService").then(unimplemented));
    let error = client.members().await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::Rejected, Code::Unimplemented));
}

#[tokio::test(crate = "simulated")]
async fn writes_pass_a_proxy_that_has_no_route_for_the_pipeline() {
    let cluster = SimCluster::serving(3).await;
    let (client, refusal) = behind_proxy(&cluster);
    *refusal.lock() = Box::new(|path| path.ends_with("/Pipeline").then(unimplemented));
    assert!(client.put("key", "value").await.unwrap().value.is_none());
}

#[tokio::test(crate = "simulated")]
async fn a_request_that_is_too_large_for_the_proxy_fails_at_once() {
    let cluster = SimCluster::serving(3).await;
    let (client, refusal) = behind_proxy(&cluster);
    *refusal.lock() =
        Box::new(|path| path.ends_with("/Put").then(|| page(StatusCode::PAYLOAD_TOO_LARGE)));
    let error = client.put("key", vec![7; 100_000]).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Rejected, WriteOutcome::NotApplied));
    assert!(error.message().contains("413"), "{error}");
}
