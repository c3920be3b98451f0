//! A stop or a move that outlasts `move_max`: a call that has returned is not repeated by the next owner.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::try_join_all;
use parking_lot::Mutex;
use quorate_client::dataflow::network_file::{Format, parse_definition};
use quorate_core::PartitionId;
use quorate_testkit::internal::{soon, until};
use quorate_worker::{
    Caller, CallerOptions, Components, Failure, Message, Output, Process, Record, Sending, Source,
    WorkerEvent,
};
use tokio::{task::block_in_place, time::sleep};

use crate::{Cluster, name};

/// Short, so that a call can outlast it without a long wait.
const MOVE_MAX: Duration = Duration::from_millis(200);

#[derive(Default)]
struct Calls {
    begun: Mutex<Vec<String>>,
    /// Lets the calls for `block` and `await` return.
    is_released: AtomicBool,
}

struct Step(Arc<Calls>);

impl Process for Step {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let text = std::str::from_utf8(&message.data)?;
        self.0.begun.lock().push(text.to_owned());
        while !self.0.is_released.load(Ordering::SeqCst) {
            match text {
                "block" => block_in_place(|| std::thread::sleep(Duration::from_millis(5))),
                "await" => sleep(Duration::from_millis(5)).await,
                _ => break,
            }
        }
        output.send("out", format!("after {text}"));
        Ok(())
    }
}

struct Lines(usize);

impl Source for Lines {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        self.0 += 1;
        let line = ["block", "queued"].get(self.0 - 1);
        Ok(line.map(|line| Record::new(*line).position(self.0.to_string())))
    }
}

/// Runs a chain of processes on `w1`, with `w2` standing by. `more` is TOML for each process.
async fn start(chain: &[&str], more: &str) -> (Cluster, Arc<Calls>) {
    start_with(chain, more, MOVE_MAX).await
}

async fn start_with(chain: &[&str], more: &str, move_max: Duration) -> (Cluster, Arc<Calls>) {
    let (mut cluster, calls) = (Cluster::start().await, Arc::<Calls>::default());
    // A long TTL, so that only the test moves partitions.
    (cluster.ttl, cluster.limits.move_max) = (Duration::from_secs(60), move_max);
    let mut text = "[policy]\npartitions = 1\n".to_owned();
    for id in chain {
        let component = id.trim_end_matches(char::is_numeric);
        text += &format!("[[processes]]\nid = '{id}'\ncomponent = '{component}'\n{more}\n");
    }
    for pair in chain.windows(2) {
        text += &format!("[[connections]]\nfrom = '{}'\nto = '{}'\n", pair[0], pair[1]);
    }
    let definition = parse_definition(&text, Format::Toml, Path::new("net.toml")).unwrap();
    cluster.client.apply_definition(&name("net"), definition).await.unwrap();
    let shared = calls.clone();
    let components = Components::default()
        .process("step", move || Step(shared.clone()))
        .source("lines", |at| Ok(Lines(std::str::from_utf8(at.unwrap_or(b"0"))?.parse()?)));
    cluster.worker("w1", components.clone());
    let is_started = |(_, event): &(_, _)| matches!(event, WorkerEvent::Started { .. });
    until("w1 runs it", async || cluster.events.lock().iter().any(is_started)).await;
    cluster.worker("w2", components);
    until("w2 is there", async || cluster.client.list_workers().await.unwrap().value.len() == 2)
        .await;
    (cluster, calls)
}

impl Calls {
    fn count(&self, text: &str) -> usize {
        self.begun.lock().iter().filter(|it| *it == text).count()
    }

    async fn reaches(&self, text: &str, count: usize) {
        until(text, async || self.count(text) >= count).await;
    }

    async fn release_late(&self) {
        sleep(MOVE_MAX * 5).await;
        self.is_released.store(true, Ordering::SeqCst);
    }
}

async fn caller(cluster: &Cluster) -> Caller {
    let (network, process) = (name("net"), name("step1"));
    Caller::new(&cluster.client, &network, &process, CallerOptions::default()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_blocking_call_that_outlasts_a_move_keeps_its_result() {
    let (cluster, calls) = start(&["step1", "step2"], "").await;
    let caller = caller(&cluster).await;
    let sending = caller.send("", "block").await.unwrap();
    calls.reaches("block", 1).await;
    let partition = PartitionId::new(name("net"), 0);
    cluster.client.move_partitions(vec![partition], None).await.unwrap();
    calls.release_late().await;
    sending.finished().await.unwrap();
    assert_eq!(*calls.begun.lock(), ["block", "after block"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_stop_stores_the_offset_of_a_late_call_and_leaves_the_backlog() {
    let (mut cluster, calls) = start(&["lines", "step1", "step2"], "").await;
    calls.reaches("block", 1).await;
    tokio::join!(cluster.stop("w1"), calls.release_late());
    calls.reaches("after queued", 1).await;
    assert_eq!(*calls.begun.lock(), ["block", "after block", "queued", "after queued"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn only_the_cancelled_call_is_repeated() {
    // With one instance, results wait for a commit with the call after them. With two, they finish out of order.
    for (more, before) in [("", 300), ("parallelism = 2", 0)] {
        let (mut cluster, calls) = start(&["step1"], more).await;
        let (caller, mut sent) = (caller(&cluster).await, Vec::new());
        for number in 0..=300 {
            let text = if number == before { "await".to_owned() } else { number.to_string() };
            sent.push(caller.send("", text).await.unwrap());
        }
        until("most have begun", async || calls.begun.lock().len() > 250).await;
        calls.reaches("await", 1).await;
        cluster.stop("w1").await;
        calls.is_released.store(true, Ordering::SeqCst);
        let finished = try_join_all(sent.into_iter().map(Sending::finished));
        soon("all messages finish", finished).await.unwrap();
        assert_eq!(calls.count("await"), 2, "{more}");
        assert_eq!(calls.begun.lock().len(), 302, "{more}");
        cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_stop_does_not_wait_for_a_caller_that_has_ended() {
    // A stop that waited for `move_max` would miss the deadline.
    let (mut cluster, _) = start_with(&["step1"], "", Duration::from_secs(3_600)).await;
    let caller = caller(&cluster).await;
    caller.send("", "last").await.unwrap().finished().await.unwrap();
    drop(caller);
    soon("the worker stops", cluster.stop("w1")).await;
    cluster.end().await;
}
