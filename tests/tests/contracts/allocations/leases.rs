//! `PoolService.Acquire`, as a generated client uses it.

use std::time::Duration;

use futures::channel::mpsc::{UnboundedSender, unbounded};
use quorate_core::{AllocationId, MemberId, PoolChange, fixtures::name};
use quorate_proto::{
    Reason,
    v1::{self, AllocationState, pool_service_client::PoolServiceClient},
};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon},
};
use tokio::time::{Instant, sleep};
use tonic::{Code, Streaming};

use crate::clients::assert_error;

struct Holder {
    requests: UnboundedSender<v1::AcquireRequest>,
    responses: Streaming<v1::AcquireResponse>,
}

impl Holder {
    /// Requests slots through a member, or continues the grant of `session`.
    async fn start(
        cluster: &SimCluster,
        member: u64,
        slots: u64,
        session: Option<v1::SessionId>,
    ) -> Self {
        let (mut lease, mut first) = (v1::LeaseRequest::default(), v1::AcquireRequest::default());
        (lease.pool, lease.amount) = ("p".to_owned(), [("slot".to_owned(), slots)].into());
        (first.request, first.session) = (Some(lease), session);
        let (requests, stream) = unbounded();
        requests.unbounded_send(first).unwrap();
        let responses =
            PoolServiceClient::new(cluster.channel(MemberId(member))).acquire(stream).await;
        Self { requests, responses: responses.unwrap().into_inner() }
    }

    async fn until(&mut self, holds: impl Fn(&v1::AcquireResponse) -> bool) -> v1::AcquireResponse {
        loop {
            let response = soon("a response", self.responses.message()).await.unwrap().unwrap();
            if holds(&response) {
                return response;
            }
        }
    }

    fn send(&self, release: bool) {
        let request = v1::AcquireRequest { release, ..Default::default() };
        self.requests.unbounded_send(request).unwrap();
    }
}

fn is_granted(response: &v1::AcquireResponse) -> bool {
    response.state() == AllocationState::Granted
}

async fn with_slot() -> SimCluster {
    let (cluster, mut pool) = (SimCluster::serving(3).await, PoolChange::default());
    pool.units.insert(name("slot"), vec!["only".to_owned()]);
    cluster.client().pool("p").create(&pool).await.unwrap();
    cluster
}

#[tokio::test(crate = "simulated")]
async fn one_stream_waits_holds_renews_and_releases() {
    let cluster = with_slot().await;
    let refused = Holder::start(&cluster, 1, 2, None).await.responses.message().await.unwrap_err();
    assert_error(&refused, Code::ResourceExhausted, Reason::CapacityExceeded);
    let mut first = Holder::start(&cluster, 1, 1, None).await;
    let granted = first.until(is_granted).await;
    assert_eq!(
        (&granted.units["slot"].names[..], granted.ttl_ms),
        (&["only".to_owned()][..], 10_000)
    );
    let mut second = Holder::start(&cluster, 2, 1, None).await;
    let waiting = second.until(|it| !it.reason.is_empty()).await;
    assert_eq!((&*waiting.reason, waiting.session), ("it needs 1 slot, and 0 of 1 are free", None));
    for sent in 2..8 {
        sleep(Duration::from_secs(3)).await;
        first.send(false);
        second.send(false);
        assert!(is_granted(&first.until(|it| it.acknowledged == sent).await));
    }
    cluster
        .client()
        .release_allocation(
            &AllocationId::parse(&granted.allocation).unwrap(),
            granted.epoch.map(Into::into),
        )
        .await
        .unwrap();
    let revoked = first.until(|it| it.state() == AllocationState::Revoking).await;
    assert_eq!(
        (revoked.cause(), revoked.grace_left_ms.div_ceil(1_000)),
        (v1::RevocationCause::Released, 30)
    );
    first.send(true);
    assert_eq!(soon("the end", first.responses.message()).await.unwrap(), None);
    second.until(is_granted).await;
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_broken_stream_withdraws_a_request_but_leaves_a_grant_for_its_ttl() {
    let cluster = with_slot().await;
    let granted = Holder::start(&cluster, 1, 1, None).await.until(is_granted).await;
    Holder::start(&cluster, 2, 1, None).await.until(|_| true).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(
        cluster.client().list_allocations(None, None).await.unwrap().value.allocations.len(),
        1
    );
    let renewed = Instant::now();
    let continued = Holder::start(&cluster, 3, 1, granted.session).await.until(is_granted).await;
    assert_eq!((continued.epoch, continued.acknowledged), (granted.epoch, 1));
    let _next = cluster.client().pool("p").acquire([("slot", 1)]).await.unwrap();
    assert!(renewed.elapsed() >= Duration::from_secs(10), "{:?}", renewed.elapsed());
    let lost =
        Holder::start(&cluster, 1, 1, granted.session).await.responses.message().await.unwrap_err();
    assert_error(&lost, Code::FailedPrecondition, Reason::SessionExpired);
    cluster.shutdown().await;
}
