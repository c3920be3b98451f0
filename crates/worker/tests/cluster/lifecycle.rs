//! What the registry says of a partition whose process cannot start, and batches that a drain waits for.

use std::time::Duration;

use quorate_client::SessionOptions;
use quorate_core::{Key, OwnerState, PartitionStatus, RecordValue as _, fixtures::partition};
use quorate_testkit::internal::{DEADLINE, soon, until};
use quorate_worker::{
    BatchOptions, BatchProcess, Caller, CallerOptions, Components, Failure, Message, Output,
    Process,
};
use tokio::sync::mpsc;

use crate::{Cluster, name, requests::Answer};

async fn cluster() -> Cluster {
    let mut cluster = Cluster::start().await;
    cluster.ttl = SessionOptions::default().ttl;
    cluster
}

async fn status(cluster: &Cluster) -> Option<PartitionStatus> {
    let found = cluster.client.get(Key::of::<PartitionStatus>(&partition("net/0"))).await;
    PartitionStatus::of(&found.unwrap().value?.value).cloned()
}

async fn caller(cluster: &Cluster) -> Caller {
    Caller::new(&cluster.sender, &name("net"), &name("a"), CallerOptions::default()).await.unwrap()
}

/// Passes messages on and reports them, but panics on `poison`.
struct Pass(mpsc::UnboundedSender<()>);

impl Process for Pass {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        assert_ne!(message.data, "poison");
        output.send("out", message.data.clone());
        Ok(self.0.send(())?)
    }
}

impl BatchProcess for Pass {
    async fn handle(&mut self, _: &[&Message], _: &mut Output) -> Result<(), Failure> {
        Ok(self.0.send(())?)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_partition_that_cannot_start_is_not_listed_as_serving_and_moves_with_its_message() {
    let mut cluster = cluster().await;
    cluster.apply("net", &[("a", "answer")], &[]).await;
    cluster
        .worker("bad", Components::default().process("answer", || -> Answer { panic!("planted") }));
    let caller = caller(&cluster).await;
    let repair = async {
        let failed =
            until("two failures", async || status(&cluster).await.filter(|it| it.failures > 1))
                .await;
        assert!(
            failed.state != OwnerState::Serving && failed.error.contains("process a cannot start")
        );
        cluster.worker("good", Components::default().process("answer", || Answer));
    };
    let (response, ()) = tokio::join!(caller.request("", "hello", DEADLINE), repair);
    assert_eq!(response.unwrap(), "hello");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_process_that_once_failed_to_start_is_served_without_a_message() {
    let mut cluster = cluster().await;
    cluster.apply("net", &[("a", "answer")], &[]).await;
    cluster
        .worker("bad", Components::default().process("answer", || -> Answer { panic!("planted") }));
    let caller = caller(&cluster).await;
    let repair = async {
        until("a failure", async || status(&cluster).await.filter(|it| it.failures > 0)).await;
        cluster.worker("good", Components::default().process("answer", || Answer));
    };
    let (response, ()) = tokio::join!(caller.request("", "hello", DEADLINE), repair);
    response.unwrap();

    cluster.stop("good").await;
    let is_served = |status: &PartitionStatus| {
        status.state == OwnerState::Serving && status.worker == Some(name("bad"))
    };
    until("the idle partition", async || status(&cluster).await.filter(is_served)).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_poison_message_moves_nothing_and_a_stop_flushes_the_batch_that_it_waits_for() {
    for is_elsewhere in [false, true] {
        let mut cluster = cluster().await;
        let (log, mut handled) = mpsc::unbounded_channel();
        let batches = |components: Components| {
            let log = log.clone();
            let options = BatchOptions { messages_max: 100, wait: Duration::from_secs(3_600) };
            components.configured_batches("batch", options, move |_| Pass(log.clone()))
        };
        let passes = log.clone();
        let mut first = Components::default().process("pass", move || Pass(passes.clone()));
        match is_elsewhere {
            true => cluster.worker("w2", batches(Components::default())),
            false => first = batches(first),
        }
        cluster.worker("w1", first);
        cluster.apply("net", &[("a", "pass"), ("b", "batch")], &[("a", "b")]).await;

        let caller = caller(&cluster).await;
        let error = caller.request("", "poison", DEADLINE).await.unwrap_err();
        assert!(error.to_string().contains("panicked"), "{error}");
        let _request = tokio::spawn(async move { caller.request("", "row", DEADLINE).await });
        soon("the message is passed on", handled.recv()).await;
        assert_eq!(status(&cluster).await.unwrap().failures, 0);

        cluster.stop("w1").await;
        soon("the batch", handled.recv()).await;
        cluster.end().await;
    }
}
