//! A network runs only with what its pool has granted, and its processes are told their units.

use std::{path::Path, sync::Arc, time::Duration};

use quorate_client::{
    Client,
    dataflow::network_file::{Format, parse_definition},
};
use quorate_core::{Level, MemberId, PoolChange, TenantChange};
use quorate_testkit::{
    SimCluster, SimOptions,
    internal::{DEADLINE, soon, until},
};
use quorate_worker::{
    Caller, CallerOptions, Components, Failure, Message, Output, Process, Worker, WorkerEvent,
    WorkerOptions,
};
use tokio::sync::{Barrier, mpsc, oneshot};

use crate::{LOOPBACK, name};

/// Responds with its units.
struct Train;

impl Process for Train {
    async fn handle(&mut self, _: &Message, output: &mut Output) -> Result<(), Failure> {
        output.answer([output.units("gpu"), output.units("disk")].concat().join(" "));
        Ok(())
    }
}

/// Meets the test when it begins a message, and again before it ends.
struct Wait(Arc<Barrier>);

impl Process for Wait {
    async fn handle(&mut self, _: &Message, _: &mut Output) -> Result<(), Failure> {
        self.0.wait().await;
        self.0.wait().await;
        Ok(())
    }
}

/// The worker `w1`. Dropping it stops the worker.
struct Trainer {
    events: mpsc::UnboundedReceiver<WorkerEvent>,
    _end: oneshot::Sender<()>,
}

impl Trainer {
    fn start(client: &Client, options: WorkerOptions) -> Self {
        let (sender, events) = mpsc::unbounded_channel();
        let (_end, ended) = oneshot::channel();
        let components = Components::default().process("train", || Train);
        let worker = Worker::new(client.clone(), name("w1"), options, components);
        tokio::spawn(
            worker.run(async { drop(ended.await) }, move |event| drop(sender.send(event))),
        );
        Self { events, _end }
    }

    /// Returns the name of the next event that follows the registration.
    async fn next(&mut self) -> &'static str {
        loop {
            match soon("an event", self.events.recv()).await.unwrap() {
                WorkerEvent::Registered { .. } => {}
                WorkerEvent::WaitsForGrant { .. } => return "waits",
                WorkerEvent::Started { .. } => return "started",
                WorkerEvent::Stopped { .. } => return "stopped",
                other => panic!("{other:?}"),
            }
        }
    }
}

/// Creates a pool with one GPU, which is guaranteed to the tenant `jobs`.
async fn create_gpus(client: &Client) {
    let mut jobs = TenantChange::default();
    jobs.guarantee.insert(name("gpu"), 1);
    let mut pool = PoolChange::default();
    pool.units.insert(name("gpu"), vec!["g0".to_owned()]);
    pool.tenants = [(name("jobs"), jobs), (name("nets"), TenantChange::default())].into();
    client.pool("gpus").create(&pool).await.unwrap();
}

async fn apply(client: &Client, policy: &str, needs: &str) {
    let text = format!(
        "processes = [{{ id = 'train', component = 'train', needs = {{ {needs} }} }}]\n[policy]\npool = 'gpus'\ntenant = 'nets'\n{policy}"
    );
    let definition = parse_definition(&text, Format::Toml, Path::new("net.toml")).unwrap();
    client.apply_definition(&name("net"), definition).await.unwrap();
}

async fn units(client: &Client) -> bytes::Bytes {
    let caller =
        Caller::new(client, &name("net"), &name("train"), CallerOptions::default()).await.unwrap();
    caller.request("", "", DEADLINE).await.unwrap()
}

#[tokio::test]
async fn a_network_starts_with_its_units_once_a_job_has_ended_and_stops_before_the_next_job_begins()
{
    let cluster = SimCluster::serving(1).await;
    let client = cluster.program().client();
    create_gpus(&client).await;
    let job = || client.pool("gpus").acquire([("gpu", 1)]).tenant("jobs").timeout(DEADLINE);
    let first = job().await.unwrap();
    let units_of_worker = [(name("disk"), vec!["sdb".to_owned()])].into();
    let mut worker = Trainer::start(
        &client,
        WorkerOptions { units: units_of_worker, ..WorkerOptions::new(LOOPBACK) },
    );
    apply(&client, "", "cpu = 1, gpu = 1, disk = 1").await;
    until("the request", async || !client.pool("gpus").waits().await.unwrap().is_empty()).await;
    assert!(client.list_routes(Some(&name("net"))).await.unwrap().value[0].owner.is_none());

    drop(first);
    assert_eq!(worker.next().await, "started");
    assert_eq!(units(&client).await, "g0 sdb");

    let second = job().await.unwrap();
    assert!(matches!(worker.events.try_recv(), Ok(WorkerEvent::Stopped { .. })));
    drop(second);
    assert_eq!(worker.next().await, "started");
}

#[tokio::test]
async fn the_amount_of_a_removed_instance_returns_to_the_pool_when_it_has_stopped() {
    let cluster = SimCluster::serving(1).await;
    let client = cluster.program().client();
    let mut pool = PoolChange::default();
    pool.capacity.insert(name("seat"), 2);
    client.pool("seats").create(&pool).await.unwrap();
    let meeting = Arc::new(Barrier::new(3));
    let shared = meeting.clone();
    let components = Components::default().process("wait", move || Wait(shared.clone()));
    let worker = Worker::new(client.clone(), name("w1"), WorkerOptions::new(LOOPBACK), components);
    let (_end, ended) = oneshot::channel::<()>();
    tokio::spawn(worker.run(async { drop(ended.await) }, drop));
    let scale = async |instances: u32| {
        let text = format!(
            "processes = [{{ id = 'wait', component = 'wait', parallelism = {instances}, needs = {{ seat = 1 }} }}]\n[policy]\npool = 'seats'"
        );
        let definition = parse_definition(&text, Format::Toml, Path::new("net.toml")).unwrap();
        client.apply_definition(&name("net"), definition).await.unwrap();
    };
    scale(2).await;
    let caller =
        Caller::new(&client, &name("net"), &name("wait"), CallerOptions::default()).await.unwrap();
    let _sent = [caller.send("", "").await.unwrap(), caller.send("", "").await.unwrap()];
    soon("both instances are busy", meeting.wait()).await;

    scale(1).await;
    let job = || client.pool("seats").acquire([("seat", 1)]);
    assert!(job().timeout(Duration::from_secs(3)).await.is_err(), "both instances still run");

    meeting.wait().await;
    job().timeout(DEADLINE).await.unwrap();
}

#[tokio::test]
async fn a_partition_that_waits_for_ever_at_level_12_starts_after_the_upgrade() {
    let options = SimOptions { members: 1, ..SimOptions::default() };
    let mut cluster = SimCluster::start_at(Level::SERVED_MIN, options).await.unwrap();
    cluster.wait_until_serving().await;
    let client = cluster.program().client();
    create_gpus(&client).await;
    let mut worker = Trainer::start(&client, WorkerOptions::new(LOOPBACK));
    // At level 12, the pool is asked for the CPU too.
    apply(&client, "wait_for_grant = true", "cpu = 1, gpu = 1").await;
    assert_eq!(worker.next().await, "waits");

    cluster.replace(MemberId(1), Level::NEWEST).unwrap();
    cluster.restart(MemberId(1)).await.unwrap();
    while worker.next().await != "started" {}
    assert_eq!(units(&client).await, "g0");
}
