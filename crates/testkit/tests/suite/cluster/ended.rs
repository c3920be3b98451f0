//! A coordinator whose consensus has ended does not stay up, and one that is asked to stop does.

use std::time::Duration;

use quorate_core::MemberId;
use quorate_node::{
    Environment, Fault, Node,
    config::{Config, Listeners},
    health::Checks,
};
use quorate_replica::outcome::Freshness;
use quorate_testkit::internal::DEADLINE;
use tokio::{
    net::TcpStream,
    time::{Instant, timeout},
};

async fn node(dir: &tempfile::TempDir) -> Node {
    let listeners = Listeners::local().await.unwrap();
    let members = [listeners.member(MemberId(1)).unwrap()];
    let config = Config::local(MemberId(1), &members, dir.path().join("data"));
    Node::start_on(config, listeners).await.unwrap()
}

/// It says that it failed, lets nobody in any more, and can be stopped.
async fn fails_after(fault: Fault) {
    let dir = tempfile::tempdir().unwrap();
    let node = node(&dir).await;
    node.plant(fault).await;
    let failed = timeout(DEADLINE, node.failed()).await.expect("it notices");
    assert!(failed.to_string().contains("consensus stopped"), "{failed}");
    let (client, peer) = (node.client_address(), node.peer_address());
    timeout(DEADLINE, node.shutdown()).await.expect("it stops");
    for address in [client, peer] {
        assert!(TcpStream::connect(address).await.is_err(), "{address} is still served");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn consensus_that_panicked_is_a_failure() {
    fails_after(Fault::ConsensusPanics).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consensus_that_ended_by_itself_is_a_failure() {
    fails_after(Fault::ConsensusEnds).await;
}

/// Whatever hangs, a stop ends, and the data can be opened again.
#[tokio::test(flavor = "multi_thread")]
async fn a_stop_does_not_wait_for_what_hangs() {
    let dir = tempfile::tempdir().unwrap();
    let hanging = node(&dir).await;
    hanging.plant(Fault::TaskHangs).await;
    timeout(DEADLINE, hanging.shutdown()).await.expect("it stops");
    timeout(DEADLINE, node(&dir).await.shutdown()).await.expect("it stops, too");
}

/// A task that ends unasked is a failure a second later.
#[tokio::test]
async fn a_coordinator_without_health_checks_stays_up() {
    let (dir, listeners) = (tempfile::tempdir().unwrap(), Listeners::local().await.unwrap());
    let config = Config::local(MemberId(1), &[listeners.member(MemberId(1)).unwrap()], dir.path());
    let environment =
        Environment { checks: Checks::none(), ..Environment::of_machine(&config).unwrap() };
    let node = Node::start_in(config, listeners, environment).await.unwrap();
    node.coordinator().read(Freshness::Linearizable, Instant::now() + DEADLINE).await.unwrap();
    let failed = timeout(Duration::from_secs(2), node.failed()).await;
    assert!(failed.is_err(), "{failed:?}");
    node.shutdown().await;
}
