//! Requests into a network: each is answered, or fails with its reason.

use futures::future::join_all;
use quorate_testkit::internal::DEADLINE;
use quorate_worker::{
    Caller, CallerOptions, Components, Failure, Message, Output, Process, RequestError,
};

use crate::{Cluster, name};

/// Adds one.
struct Increment;

impl Process for Increment {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let number: u64 = std::str::from_utf8(&message.data)?.parse().map_err(Failure::refuse)?;
        output.send("out", (number + 1).to_string()).key(message.key.clone());
        Ok(())
    }
}

/// Answers with what it gets.
pub(crate) struct Answer;

impl Process for Answer {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        output.answer(message.data.clone());
        Ok(())
    }
}

fn components() -> Components {
    Components::default().process("increment", || Increment).process("answer", || Answer)
}

async fn with_network(mut cluster: Cluster) -> Cluster {
    let processes = [("a", "increment"), ("b", "increment"), ("c", "answer")];
    cluster.apply("net", &processes, &[("a", "b"), ("b", "c")]).await;
    for worker in ["w1", "w2", "w3"] {
        cluster.worker(worker, components());
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_thousand_concurrent_requests_all_get_their_response() {
    let cluster = with_network(Cluster::start().await).await;
    let (network, process) = (name("net"), name("a"));
    let caller = Caller::new(&cluster.sender, &network, &process, CallerOptions::default());
    let caller = caller.await.unwrap();
    let request = |number: u64| {
        let caller = caller.clone();
        async move { caller.request("", number.to_string(), DEADLINE).await }
    };
    let answers = join_all((0..1_000).map(request)).await;
    for (number, answer) in (0_u64..).zip(answers) {
        assert_eq!(answer.unwrap(), (number + 2).to_string());
    }
    let refused = caller.request("", "no number", DEADLINE).await.unwrap_err();
    assert!(
        matches!(&refused, RequestError::Failed(why) if why.contains("invalid digit")),
        "{refused}"
    );
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn requests_outlive_a_worker() {
    outlive_a_worker(Cluster::start().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn requests_of_a_token_holder_outlive_a_worker() {
    outlive_a_worker(Cluster::secured().await).await;
}

async fn outlive_a_worker(cluster: Cluster) {
    let mut cluster = with_network(cluster).await;
    let (network, process) = (name("net"), name("a"));
    let caller = Caller::new(&cluster.sender, &network, &process, CallerOptions::default());
    let caller = caller.await.unwrap();
    assert_eq!(caller.request("", "1", DEADLINE).await.unwrap(), "3");
    let requests = (0..1_000_u64).map(|number| {
        let caller = caller.clone();
        tokio::spawn(async move { caller.request("", number.to_string(), DEADLINE).await })
    });
    let requests: Vec<_> = requests.collect();
    cluster.kill("w2").await;
    for (number, answer) in (0_u64..).zip(join_all(requests).await) {
        assert_eq!(answer.unwrap().unwrap(), (number + 2).to_string());
    }
    cluster.end().await;
}
