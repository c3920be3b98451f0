//! What a client does about a cluster whose feature level is too low.

use std::time::Duration;

use quorate_client::{ErrorKind, Reason, WriteOutcome};
use quorate_testkit::internal::simulated;
use tokio::time::{Instant, sleep};

use crate::scripted::{endpoints::client, server::Coordinator};

#[tokio::test(crate = "simulated")]
async fn a_write_to_a_cluster_that_needs_an_upgrade_is_not_sent() {
    for (level_known, cause) in [(11, "needs 0.6.0 or later"), (12, "at feature level 11")] {
        let one = Coordinator::new([]);
        one.set_levels(11, level_known);
        let client = client(&[one.endpoint()]);

        let error = client.put("k", "v").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Rejected);
        assert_eq!(error.reason(), Some(Reason::LevelTooLow));
        assert_eq!(error.outcome(), WriteOutcome::NotApplied);
        assert!(error.message().contains(cause) && error.message().contains("upgrade"), "{error}");
        assert!(one.asked().is_empty());

        client.get("k").await.expect("an operator can still inspect it");
    }
}

#[tokio::test(crate = "simulated")]
async fn the_first_write_waits_until_a_new_cluster_has_raised_its_level() {
    let one = Coordinator::new([]);
    one.set_levels(5, 12);
    let client = client(&[one.endpoint()]);
    let began = Instant::now();

    let raise = async {
        sleep(Duration::from_secs(1)).await;
        assert!(one.asked().is_empty());
        one.set_levels(12, 12);
    };
    let (written, ()) = tokio::join!(client.put("k", "v").into_future(), raise);
    written.unwrap();
    assert!(began.elapsed() < Duration::from_secs(2));
}

#[tokio::test(crate = "simulated")]
async fn a_request_whose_new_fields_an_old_coordinator_would_drop_is_not_sent() {
    let one = Coordinator::new([]);
    one.set_levels(12, 12);
    let client = client(&[one.endpoint()]);
    let set = "carts".parse().unwrap();
    let shard = [quorate_core::PartitionId::parse("carts/0").unwrap()];

    for error in [
        client.create_shard_set(&set, 1, Default::default()).needs([("gpu", 1)]).await.unwrap_err(),
        client.update_shard_set(&set, Default::default()).pool("gpus").await.unwrap_err(),
        client.pin_partitions(&shard, None).alone().await.unwrap_err(),
        client.drain_workers([("host", "m7")]).await.unwrap_err(),
    ] {
        assert_eq!(error.reason(), Some(Reason::LevelTooLow));
        assert!(error.message().contains("needs 0.7.0 or later"), "{error}");
    }
    assert!(one.asked().is_empty());
}
