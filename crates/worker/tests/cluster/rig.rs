//! A cluster with TLS and least-privilege roles, and components whose input, progress and failures a test controls.

use std::{
    collections::{BTreeSet, VecDeque},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate_client::{
    dataflow::{
        definition::NetworkDefinition,
        network_file::{Format, parse_definition},
    },
    internal::submit,
};
use quorate_control::network::{Planned, plan_apply};
use quorate_plan::Strategies;
use quorate_testkit::internal::until;
use quorate_worker::{
    BatchOptions, BatchProcess, Caller, CallerOptions, Components, Failure, Message, Output,
    Process, Record, Source, internal::DeadLetter,
};
use tokio::time::{Instant, sleep};

use crate::{Cluster, name, timers::Alarm};

/// How often a source looks for input, and how long a batch waits.
const POLL: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(crate) struct Controls {
    /// The input of the source `log`, which has offsets, and of `posts`, which has none.
    pub(crate) input: Mutex<VecDeque<String>>,
    /// While set, `sink` fails with a retryable error.
    pub(crate) is_down: AtomicBool,
    /// While set, `sink` refuses every message.
    pub(crate) refuses: AtomicBool,
    /// How often `count` has counted.
    counted: AtomicU64,
    pub(crate) delivered: Mutex<Vec<Message>>,
}

pub(crate) struct Rig {
    pub(crate) cluster: Cluster,
    pub(crate) controls: Arc<Controls>,
    /// A components file for the workers that start from now on.
    pub(crate) file: String,
}

struct Input(Arc<Controls>, Option<usize>);

impl Source for Input {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        loop {
            let record = match &mut self.1 {
                None => self.0.input.lock().pop_front().map(Record::new),
                Some(at) => self.0.input.lock().get(*at).map(|line| {
                    *at += 1;
                    Record::new(line.clone()).position(at.to_string())
                }),
            };
            if record.is_some() {
                return Ok(record);
            }
            sleep(POLL).await;
        }
    }
}

struct Step<const STATE: bool>(&'static str, Arc<Controls>);

impl<const STATE: bool> Process for Step<STATE> {
    const KEEPS_STATE: bool = STATE;

    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let (mut port, mut key, mut data) = ("out", message.key.clone(), message.data.clone());
        match self.0 {
            "count" if data == "forget" => output.forget(),
            "count" if data == "grow" => output.save(vec![b'1'; 5_000]),
            "count" => {
                let before = output.parsed_state::<u64>()?.unwrap_or(0);
                tokio::task::yield_now().await;
                self.1.counted.fetch_add(1, Ordering::SeqCst);
                output.save((before + 1).to_string());
            }
            // An order takes an item if there is one, and a delivery brings ten.
            "stock" => match (data.ends_with(b"+"), output.parsed_state::<u64>()?.unwrap_or(0)) {
                (true, items) => output.save((items + 10).to_string()),
                (false, 0) if data == "large" => data = vec![b'-'; 2 << 20].into(),
                (false, 0) => data = "declined".into(),
                (false, items) => output.save((items - 1).to_string()),
            },
            "session" if message.timer().is_some() => output.forget(),
            "session" => {
                output.save(vec![b'1'; 200]);
                output.set_timer("end", Duration::from_secs(1));
                return Ok(());
            }
            "own" => key = data.clone(),
            "slow" => sleep(Duration::from_millis(20)).await,
            "stamp" => data = format!("{} {}", data.escape_ascii(), rand::random::<u64>()).into(),
            "key" => key = data.slice(data.len() - 1..),
            "typo" => port = "uot",
            "hang" if data == "hang" => std::future::pending().await,
            "sink" if self.1.is_down.load(Ordering::SeqCst) => {
                return Err(Failure::retry("the database is down"));
            }
            "sink" if self.1.refuses.load(Ordering::SeqCst) => {
                return Err(Failure::refuse("not today"));
            }
            "sink" => self.1.delivered.lock().push(message.clone()),
            _ => {}
        }
        output.send(port, data).key(key);
        Ok(())
    }
}

/// Emits a batch in reverse, so that no output can be attributed by its position.
struct Reverse;

impl BatchProcess for Reverse {
    async fn handle(&mut self, messages: &[&Message], output: &mut Output) -> Result<(), Failure> {
        for message in messages.iter().rev() {
            assert_ne!(message.data, "panic");
            output.send("out", message.data.clone());
        }
        Ok(())
    }
}

impl Rig {
    /// One coordinator, and the worker `w1`.
    pub(crate) async fn start() -> Self {
        let mut rig = Self::without_workers().await;
        rig.worker("w1");
        rig
    }

    pub(crate) async fn without_workers() -> Self {
        let mut rig = Self {
            cluster: Box::pin(Cluster::secured()).await,
            controls: Arc::default(),
            file: String::new(),
        };
        // Tests wait for the sessions of killed workers to expire, but no other may expire under load.
        rig.cluster.ttl = Duration::from_secs(5);
        // Many tests stop a worker whose messages cannot finish, and would wait for this each time.
        rig.cluster.limits.move_max = Duration::from_millis(100);
        // A dead-letter queue that a few messages fill.
        rig.cluster.limits.failed_messages_max = 20;
        // Frequent health checks, so that alerts are raised and cleared soon.
        rig.set("health_interval_ms", "100").await;
        rig
    }

    pub(crate) async fn set(&self, setting: &str, value: &str) {
        self.cluster.client.put_setting(&name(setting), value).await.unwrap();
    }

    pub(crate) fn worker(&mut self, worker: &'static str) {
        let [log, posts, count, alarm] = [(); 4].map(|()| self.controls.clone());
        let batch = BatchOptions { messages_max: 100, wait: POLL };
        let mut components = Components::default()
            .source("log", move |at| {
                Ok(Input(log.clone(), Some(std::str::from_utf8(at.unwrap_or(b"0"))?.parse()?)))
            })
            .source("posts", move |_| Ok(Input(posts.clone(), None)))
            .process("count", move || Step::<true>("count", count.clone()))
            .process("alarm", move || Alarm(alarm.clone()))
            .configured_batches("batch", batch, |_| Reverse);
        for step in ["stock", "session"] {
            let controls = self.controls.clone();
            components = components.process(step, move || Step::<true>(step, controls.clone()));
        }
        for step in ["own", "slow", "pass", "stamp", "key", "typo", "hang", "sink"] {
            let controls = self.controls.clone();
            components = components.process(step, move || Step::<false>(step, controls.clone()));
        }
        self.cluster.worker(worker, components.with_file(self.file.clone().into()).unwrap());
    }

    pub(crate) async fn apply(&self, policy: &str, stages: &[&str]) {
        let call =
            self.cluster.client.apply_definition(&name("net"), Self::definition(policy, stages));
        assert!(!call.await.unwrap().value.is_pending);
    }

    /// Applies a change that must wait for a drain.
    pub(crate) async fn submit(&self, stages: &[&str]) {
        let applied =
            submit(&self.cluster.client, &name("net"), &Self::definition("", stages), false).await;
        assert!(applied.unwrap().value.is_pending);
    }

    /// Switches without a drain.
    pub(crate) async fn apply_undrained(&self, stages: &[&str]) {
        let (coordinator, spec) =
            (self.cluster.node.coordinator(), Self::definition("", stages).spec);
        let planned =
            plan_apply(&coordinator.view().state, &Strategies::builtin(), &name("net"), spec);
        let Planned::Change(command, _) = planned.unwrap() else { panic!("no change") };
        let committed =
            coordinator.propose(command, Instant::now() + Duration::from_secs(30)).await;
        committed.unwrap().outcome.result.unwrap();
    }

    /// Waits until no change is pending.
    pub(crate) async fn deployed(&self) {
        let pending = || self.cluster.client.count("networks/net/deploy/pending");
        until("the deployment", async || pending().await.unwrap().value == 0).await;
    }

    /// The network `net`: a chain of stages in one partition. A stage is `PROCESS [TOML]`, or keyed targets
    /// `A|B`. A process runs the component of its name, without digits.
    pub(crate) fn definition(policy: &str, stages: &[&str]) -> NetworkDefinition {
        let (mut text, mut before) = (format!("[policy]\npartitions = 1\n{policy}\n"), Vec::new());
        for stage in stages {
            let (ids, more) = stage.split_once(' ').unwrap_or((stage, ""));
            let share = if ids.contains('|') { "key" } else { "copy" };
            for id in ids.split('|') {
                let component = id.trim_end_matches(char::is_numeric);
                text += &format!("[[processes]]\nid = '{id}'\ncomponent = '{component}'\n{more}\n");
                text.extend(before.iter().map(|from| {
                    format!("[[connections]]\nfrom = '{from}'\nto = '{id}'\nshare = '{share}'\n")
                }));
            }
            before = ids.split('|').collect();
        }
        parse_definition(&text, Format::Toml, Path::new("net.toml")).unwrap()
    }

    pub(crate) fn feed(&self, numbers: std::ops::Range<u64>) {
        self.controls.input.lock().extend(numbers.map(|number| number.to_string()));
    }

    pub(crate) fn set_down(&self, is_down: bool) {
        self.controls.is_down.store(is_down, Ordering::SeqCst);
    }

    pub(crate) async fn caller(&self, process: &str) -> Caller {
        Caller::new(&self.cluster.sender, &name("net"), &name(process), CallerOptions::default())
            .await
            .unwrap()
    }

    /// The sum of the numbers with which the entries below `networks/net/PREFIX` begin.
    pub(crate) async fn sum(&self, prefix: &str) -> u64 {
        let range =
            self.cluster.client.range(quorate_client::entries(format!("networks/net/{prefix}")));
        let numbers = range.await.unwrap().value.records.into_iter().map(|(_, record)| {
            let quorate_core::Record::Entry(entry) = &record.value else { unreachable!() };
            String::from_utf8_lossy(&entry.value).split(' ').next().unwrap().parse::<u64>().unwrap()
        });
        numbers.sum()
    }

    pub(crate) async fn reaches(&self, prefix: &str, sum: u64) {
        until(&format!("{prefix} is {sum}"), async || self.sum(prefix).await >= sum).await;
    }

    pub(crate) fn counted(&self) -> u64 {
        self.controls.counted.load(Ordering::SeqCst)
    }

    pub(crate) fn distinct_ids(&self) -> usize {
        self.controls.delivered.lock().iter().map(|it| it.id).collect::<BTreeSet<_>>().len()
    }

    pub(crate) async fn letters(&self) -> Vec<DeadLetter> {
        DeadLetter::list(&self.cluster.client, &name("net"), None).await.unwrap()
    }

    /// The message of an alert.
    pub(crate) async fn alert(&self, id: &str) -> Option<String> {
        let alerts = self.cluster.client.list_alerts().await.unwrap().value;
        alerts.iter().find(|it| it.id.to_string() == id).map(|it| it.alert.message.clone())
    }

    pub(crate) async fn alerts(&self, id: &str, cause: &str) {
        until(id, async || self.alert(id).await.is_some_and(|it| it.contains(cause))).await;
    }
}
