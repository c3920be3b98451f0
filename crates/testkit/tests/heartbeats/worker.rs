//! A worker that follows the rules of the manual. It loads and saves in the background, and either may fail.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorate_proto::v1::{HeartbeatRequest, HeartbeatResponse, ShardReport, ShardReportType};
use quorate_testkit::SimProgram;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Code;

use crate::{
    calls::Calls,
    world::{SET, SHARDS, Use, World, partition},
};

/// One run of a worker.
pub(crate) struct Worker {
    pub(crate) name: String,
    pub(crate) program: SimProgram,
    memory: Arc<Mutex<Memory>>,
}

#[derive(Default)]
struct Memory {
    shards: BTreeMap<u32, Shard>,
    valid_until: Option<Instant>,
    /// The reports that no response has acknowledged.
    reports: Vec<ShardReport>,
    /// Whether it names the requests that it answers. Then it repeats a release for as long as the shard is listed.
    names_requests: bool,
    /// The latest request to release each shard.
    requests: BTreeMap<u32, i64>,
    repeated: BTreeMap<u32, ShardReport>,
    /// The shards that it has given back, with their tokens.
    failed: BTreeSet<(u32, i64)>,
    is_leaving: bool,
    has_left: bool,
}

#[derive(Debug, Clone, Copy)]
struct Shard {
    token: i64,
    phase: Phase,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    LoadingUntil(Instant),
    Serving,
    SavingUntil(Instant),
}

impl Worker {
    pub(crate) fn start(world: &World, program: SimProgram, name: &str) -> Self {
        let request = HeartbeatRequest {
            set: SET.to_owned(),
            name: name.to_owned(),
            reports_serving: world.draw(0..2) == 0,
            resizable: true,
            ..Default::default()
        };

        let memory = Memory { names_requests: request.reports_serving, ..Memory::default() };
        let memory = Arc::new(Mutex::new(memory));
        let calls = Calls::new(world, &program);
        program.spawn(run(world.clone(), calls, request, memory.clone()));
        Self { name: name.to_owned(), program, memory }
    }

    /// Returns the shards that it may act for.
    pub(crate) fn uses(&self) -> Vec<Use> {
        let memory = self.memory.lock();
        if !self.program.is_alive() || memory.valid_until <= Some(Instant::now()) {
            return Vec::new();
        }
        let shards = memory.shards.iter();
        shards
            .map(|(number, shard)| Use {
                worker: self.name.clone(),
                shard: *number,
                token: shard.token,
            })
            .collect()
    }

    pub(crate) fn leave(&self) {
        self.memory.lock().is_leaving = true;
    }

    pub(crate) fn is_gone(&self) -> bool {
        self.memory.lock().has_left || !self.program.is_alive()
    }
}

async fn run(
    world: World,
    mut calls: Calls,
    mut request: HeartbeatRequest,
    memory: Arc<Mutex<Memory>>,
) {
    while !memory.lock().has_left {
        let next_report = {
            let mut memory = memory.lock();
            memory.finish_work(&world);
            memory.add_wrong_report(&world);
            request.reports.clone_from(&memory.reports);
            request.reports.extend(memory.repeated.values().cloned());
            request.leaving = memory.is_leaving;
            memory.next_report()
        };
        let has_report = async {
            match next_report {
                Some(at) => sleep_until(at).await,
                None => pending().await,
            }
        };

        let sent = Instant::now();
        let outcome = tokio::select! {
            biased;
            outcome = calls.send(&request) => outcome,
            () = has_report => {
                world.count("a call is abandoned");
                continue;
            }
        };
        match outcome {
            Ok(response) => {
                request.cursor.clone_from(&response.cursor);
                memory.lock().accept(&world, &response, sent);
            }
            Err(status) if status.code() == Code::InvalidArgument => {
                return world.violation("a valid request is refused", status.message());
            }
            Err(_) => sleep(Duration::from_millis(200)).await,
        }
    }
}

impl Memory {
    fn accept(&mut self, world: &World, response: &HeartbeatResponse, sent: Instant) {
        let now = Instant::now();
        let was_suspended = self.valid_until <= Some(now);
        self.reports.clear();
        self.valid_until = Some(sent + Duration::from_millis(response.valid_for_ms));
        self.has_left = response.left;

        let is_listed = |number: u32, token: i64| {
            response.shards.iter().any(|listed| listed.shard == number && listed.token == token)
        };
        self.shards.retain(|number, shard| is_listed(*number, shard.token));
        self.repeated.retain(|number, report| is_listed(*number, report.token));
        if was_suspended && !self.shards.is_empty() {
            world.count("a suspended worker resumes");
        }
        if response.expired {
            world.count("a session expires");
        }

        for listed in &response.shards {
            if listed.release && self.names_requests {
                self.requests.insert(listed.shard, listed.release_id);
            }
            let phase = match self.shards.get(&listed.shard).map(|shard| shard.phase) {
                None if listed.release => {
                    self.report(listed.shard, listed.token, ShardReportType::Released);
                    continue;
                }
                None if self.failed.contains(&(listed.shard, listed.token)) => continue,
                None => Phase::LoadingUntil(now + world.millis(0..300)),
                Some(Phase::Serving | Phase::LoadingUntil(_)) if listed.release => {
                    Phase::SavingUntil(now + world.millis(0..1_500))
                }
                Some(phase) => phase,
            };
            self.shards.insert(listed.shard, Shard { token: listed.token, phase });
        }
    }

    /// Completes the loads and saves that are due.
    fn finish_work(&mut self, world: &World) {
        let now = Instant::now();
        for (number, Shard { token, phase }) in self.shards.clone() {
            let event = match phase {
                Phase::LoadingUntil(at) | Phase::SavingUntil(at) if at > now => continue,
                Phase::Serving => continue,
                Phase::LoadingUntil(_) if world.fault("a load fails", 3) => ShardReportType::Failed,
                Phase::LoadingUntil(_) => ShardReportType::Serving,
                Phase::SavingUntil(_) if world.fault("a save fails", 5) => {
                    ShardReportType::SaveFailed
                }
                Phase::SavingUntil(_) => ShardReportType::Released,
            };

            self.shards.remove(&number);
            match event {
                ShardReportType::Failed => _ = self.failed.insert((number, token)),
                ShardReportType::Released => world.count("a shard is released"),
                _ => _ = self.shards.insert(number, Shard { token, phase: Phase::Serving }),
            }
            self.report(number, token, event);
        }
    }

    /// Reports a shard as released with the token of one that it serves: that shard itself, or any other.
    fn add_wrong_report(&mut self, world: &World) {
        let serving = self.shards.iter().find(|(_, shard)| matches!(shard.phase, Phase::Serving));
        let Some((_, &Shard { token, .. })) = serving else { return };
        let number = world.draw(0..SHARDS);
        // Nobody could tell that a report is wrong if the shard was asked for.
        let was_asked_for = |shard: &Shard| matches!(shard.phase, Phase::SavingUntil(_));
        let may_be_asked_for =
            self.shards.get(&number).is_some_and(was_asked_for) || !self.reports.is_empty();
        if !may_be_asked_for && world.fault("a report is wrong", 10) {
            let partition = partition(number).to_string();
            let mut report = ShardReport { partition, token, ..Default::default() };
            report.set_type(ShardReportType::Released);
            self.reports.push(report);
        }
    }

    fn next_report(&self) -> Option<Instant> {
        let ends = self.shards.values().filter_map(|shard| match shard.phase {
            Phase::LoadingUntil(at) | Phase::SavingUntil(at) => Some(at),
            Phase::Serving => None,
        });
        ends.min()
    }

    fn report(&mut self, shard: u32, token: i64, event: ShardReportType) {
        let mut report =
            ShardReport { partition: partition(shard).to_string(), token, ..Default::default() };
        report.set_type(event);
        report.error = "disk full\nat line 1".to_owned();
        report.release_id = self.requests.get(&shard).copied().unwrap_or(0);
        if event == ShardReportType::Released && report.release_id != 0 {
            self.repeated.insert(shard, report.clone());
        }
        self.reports.push(report);
    }
}
