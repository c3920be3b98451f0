//! The Node.js example counts exactly through faults.
//!
//! Two clients increment every key, and retry each request until it is acknowledged. The counts that
//! they get for a key must be 1 to N, each once. The example does not compare and swap, so two
//! concurrent owners of a shard would return a count twice.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use quorate_testkit::internal::{DEADLINE, until_blocking};
use rustix::process::Signal;
use serde_json::Value;

use super::rig::Sidecar;
use crate::harness::{Cluster, pid, runs, signal};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/counter.mjs");
/// One key for each of the four shards.
const KEYS: [&str; 4] = ["d", "b", "e", "a"];

#[test]
#[ignore = "slow"]
fn kills_pauses_and_restarts_leave_the_counts_exact() {
    if quorate_skip::missing_programs(&["node"]) {
        return;
    }
    let cluster = Cluster::start_with(&["--base-port", "0", "--processes"]);
    let load = &Load::default();
    let copies = (0..3).map(|index| start(&cluster, index)).collect();
    let mut fleet = Fleet { cluster: &cluster, copies, load };
    thread::scope(|scope| {
        let stop = StopOnDrop(load);
        let spawn = |client| scope.spawn(move || load.run(client));
        let clients: Vec<_> = (0..KEYS.len() * 2).map(spawn).collect();
        inject_faults(&mut fleet);
        drop(stop);
        fleet.until("the clients finish", || {
            clients.iter().all(|it| it.is_finished()).then_some(())
        });
    });
    for (key, counts) in KEYS.iter().zip(&mut *load.counts.lock().unwrap()) {
        counts.sort_unstable();
        assert_eq!(*counts, (1..=counts.len()).collect::<Vec<_>>(), "{key}");
        let stored = until_blocking("the count", || {
            rows(&cluster, &["kv", "get", &format!("counts/{key}")]).pop()
        });
        assert_eq!(stored["value"], counts.len().to_string(), "{key}");
    }
}

fn inject_faults(fleet: &mut Fleet<'_>) {
    let cluster = fleet.cluster;
    fleet.progresses();
    let leader = fleet.until("a leader", || {
        rows(cluster, &["status"]).into_iter().find(|it| it["role"] == "leader")
    });
    let leader = cluster.member(leader["member_id"].as_u64().unwrap());
    signal(pid(leader), Signal::KILL);
    fleet.progresses();

    let paused = fleet.owner().program();
    signal(paused, Signal::STOP);
    fleet.until("the paused program is killed", || (!runs(paused)).then_some(()));
    fleet.progresses();

    let owner = fleet.owner();
    let orphan = owner.program();
    owner.signal(Signal::KILL);
    fleet.until("the orphaned program is killed", || (!runs(orphan)).then_some(()));
    fleet.progresses();

    for index in 0..fleet.copies.len() {
        fleet.copies[index].running.stop();
        let is_back = |it: &Value| it["name"] == worker(index) && it["state"] == "active";
        fleet.until("the copy is back", || {
            rows(cluster, &["worker", "list"]).into_iter().find(is_back)
        });
        fleet.progresses();
    }
}

struct Fleet<'a> {
    cluster: &'a Cluster,
    copies: Vec<Sidecar>,
    load: &'a Load,
}

impl Fleet<'_> {
    /// Waits for a result, acting as service manager and load balancer meanwhile.
    #[track_caller]
    fn until<T>(&mut self, what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
        until_blocking(what, || {
            thread::sleep(Duration::from_millis(200));
            for (index, copy) in self.copies.iter_mut().enumerate() {
                if copy.running.child.try_wait().unwrap().is_some() {
                    *copy = start(self.cluster, index);
                }
            }
            let workers = rows(self.cluster, &["worker", "list"]);
            let active = workers.iter().filter(|it| it["state"] == "active");
            *self.load.addresses.lock().unwrap() =
                active.map(|it| it["address"].as_str().unwrap().to_owned()).collect();
            attempt()
        })
    }

    /// Waits until every key has had more increments than were in flight.
    #[track_caller]
    fn progresses(&mut self) {
        let load = self.load;
        let totals = || load.counts.lock().unwrap().each_ref().map(Vec::len);
        let before = totals();
        self.until("every key is counted", || {
            totals().iter().zip(before).all(|(now, before)| *now > before + 2).then_some(())
        });
    }

    /// Returns the owner of the first shard.
    fn owner(&mut self) -> &Sidecar {
        let (cluster, copies) = (self.cluster, self.copies.len());
        let index = self.until("an owner", || {
            let first = rows(cluster, &["partition", "list"]).into_iter().next()?;
            (0..copies).find(|index| first["owner"] == worker(*index))
        });
        &self.copies[index]
    }
}

fn start(cluster: &Cluster, index: usize) -> Sidecar {
    let script = format!("exec node '{EXAMPLE}' 0");
    Sidecar::start(cluster, &format!("counters --shards 4 --map --name {index}"), &script)
}

fn worker(index: usize) -> String {
    format!("counters.{index}")
}

/// Returns a command's rows, or none while the cluster is unavailable.
fn rows(cluster: &Cluster, args: &[&str]) -> Vec<Value> {
    let ran = cluster.run(&[&["--output", "json"], args].concat());
    if ran.code == Some(0) { ran.json() } else { Vec::new() }
}

#[derive(Default)]
struct Load {
    addresses: Mutex<Vec<String>>,
    /// The acknowledged counts of each key.
    counts: Mutex<[Vec<usize>; KEYS.len()]>,
    is_stopped: AtomicBool,
}

struct StopOnDrop<'a>(&'a Load);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::Relaxed);
    }
}

impl Load {
    fn run(&self, client: usize) {
        let key = client % KEYS.len();
        for request in (0..usize::MAX).take_while(|_| !self.is_stopped.load(Ordering::Relaxed)) {
            let (path, start) = (format!("{}/{client}-{request}", KEYS[key]), Instant::now());
            // One request can span several faults, each of which may take the whole deadline.
            let mut attempts = (client + request..).take_while(|_| start.elapsed() < DEADLINE * 2);
            let count = attempts.find_map(|attempt| {
                thread::sleep(Duration::from_millis(100));
                let addresses = self.addresses.lock().unwrap().clone();
                let address = &addresses[attempt.checked_rem(addresses.len())?];
                let mut response = post(&format!("{address}/{path}"))?;
                if let Some(url) =
                    response.lines().find_map(|it| it.strip_prefix("location: http://"))
                {
                    response = post(url)?;
                }
                let (_, body) = response.strip_prefix("HTTP/1.1 200")?.split_once("\r\n\r\n")?;
                body.strip_suffix('\n')?.parse().ok()
            });
            let count = count.expect("a copy serves the key");
            self.counts.lock().unwrap()[key].push(count);
        }
    }
}

fn post(url: &str) -> Option<String> {
    let (address, path) = url.split_once('/')?;
    let (mut stream, mut response) = (TcpStream::connect(address).ok()?, String::new());
    // A paused copy never responds, and there must be time left to try others.
    stream.set_read_timeout(Some(DEADLINE / 4)).ok()?;
    stream.write_all(format!("POST /{path} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;
    stream.read_to_string(&mut response).ok()?;
    Some(response)
}
