//! A worker that follows the rules of the manual. It loads and saves in the background, and either may fail.
//!
//! In a named set, it counts a hit for each shard that it serves, before each request. If its set sends to another, each
//! request has what it has last observed of that set's shards.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorate::{Client, pools::Units};
use quorate_core::{PartitionId, fixtures::name};
use quorate_proto::v1::{
    HeartbeatRequest, HeartbeatResponse, OwnedShard, PeerReport, ShardLoad, ShardReport,
    ShardReportType, UnitNames, WorkerResources, peer_report::Seen,
};
use quorate_testkit::SimProgram;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Code;

use crate::{
    calls::Calls,
    ledger::StateId,
    links::Sender,
    role::{Role, gpus_of},
    units::GPU,
    world::{SET, Use, World, address, load_of},
};

/// Longer than the grace period of a revocation and the TTL of a session together.
const HANGS_FOR: Duration = Duration::from_secs(20);

/// One run of a worker.
pub(crate) struct Worker {
    pub(crate) role: Role,
    pub(crate) program: SimProgram,
    memory: Arc<Mutex<Memory>>,
}

#[derive(Default)]
struct Memory {
    shards: BTreeMap<PartitionId, Shard>,
    valid_until: Option<Instant>,
    /// The reports that no response has acknowledged.
    reports: Vec<ShardReport>,
    /// Whether it names the requests that it answers. Then it repeats a release for as long as the shard is listed.
    names_requests: bool,
    /// The latest request to release each shard.
    requests: BTreeMap<PartitionId, i64>,
    repeated: BTreeMap<PartitionId, ShardReport>,
    /// The shards that it has given back, with their tokens.
    failed: BTreeSet<(PartitionId, i64)>,
    peers: Vec<PeerReport>,
    is_leaving: bool,
    has_left: bool,
}

#[derive(Debug, Clone)]
struct Shard {
    token: i64,
    units: Units,
    /// The key of its state in the database.
    key: String,
    /// What it has loaded, in a named set.
    state: Option<StateId>,
    phase: Phase,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    LoadingUntil(Instant),
    Serving,
    SavingUntil(Instant),
}

impl Worker {
    pub(crate) fn start(world: &World, program: SimProgram, role: Role) -> Self {
        world.links().listen(role, &program);
        let mut request = HeartbeatRequest {
            set: role.set.to_owned(),
            name: role.name.to_owned(),
            address: address(role.name),
            reports_serving: world.draw(0..2) == 0,
            resizable: true,
            ..Default::default()
        };
        if let Some(host) = role.host {
            request.labels.insert("host".to_owned(), host.to_owned());
            let gpus = UnitNames { names: gpus_of(role.set).map(str::to_owned).into() };
            let units = [(GPU.to_owned(), gpus)].into();
            request.resources = Some(WorkerResources { units, ..Default::default() });
        }

        let memory = Memory { names_requests: request.reports_serving, ..Memory::default() };
        let memory = Arc::new(Mutex::new(memory));
        let calls = Calls::new(world, &program);
        program.spawn(run(world.clone(), calls, request, memory.clone()));
        if world.is_connected() && role.set == SET {
            program.spawn(send(world.clone(), role, program.connect(), memory.clone()));
        }
        Self { role, program, memory }
    }

    /// Returns the shards that it may act for.
    pub(crate) fn uses(&self) -> Vec<Use> {
        let memory = self.memory.lock();
        if !self.program.is_alive() || memory.valid_until <= Some(Instant::now()) {
            return Vec::new();
        }
        let shards = memory.shards.iter();
        shards
            .map(|(id, shard)| Use {
                worker: self.role.name.to_owned(),
                partition: id.clone(),
                token: shard.token,
                units: shard.units.clone(),
            })
            .collect()
    }

    pub(crate) fn leave(&self) {
        self.memory.lock().is_leaving = true;
    }

    /// Returns whether it was asked to leave, and still runs.
    pub(crate) fn is_leaving(&self) -> bool {
        !self.is_gone() && self.memory.lock().is_leaving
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
            memory.count_hits(&world);
            memory.add_wrong_report(&world, &request.set);
            request.reports.clone_from(&memory.reports);
            request.reports.extend(memory.repeated.values().cloned());
            request.peers.clone_from(&memory.peers);
            if world.is_connected() {
                let load = |id: &PartitionId| ShardLoad {
                    partition: id.to_string(),
                    load: load_of(&id.name()),
                };
                request.loads = memory.shards.keys().map(load).collect();
            }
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

async fn send(world: World, role: Role, client: Client, memory: Arc<Mutex<Memory>>) {
    let sender = Sender::connect(&world, role, &client).await;
    while !memory.lock().has_left {
        let outcomes = sender.send_to_all().await.into_iter();
        let reports = outcomes.map(|(peer, outcome)| PeerReport {
            partition: peer.partition().to_string(),
            token: peer.epoch().token(),
            seen: Some(outcome.map_or_else(Seen::Broken, |()| Seen::Up(true))),
        });
        memory.lock().peers = reports.collect();
    }
}

impl Memory {
    fn accept(&mut self, world: &World, response: &HeartbeatResponse, sent: Instant) {
        let now = Instant::now();
        let was_suspended = self.valid_until <= Some(now);
        self.reports.clear();
        self.valid_until = Some(sent + Duration::from_millis(response.valid_for_ms));
        self.has_left = response.left;

        let is_listed = |id: &PartitionId, token: i64| {
            response.shards.iter().any(|listed| id_of(listed) == *id && listed.token == token)
        };
        self.shards.retain(|id, shard| is_listed(id, shard.token));
        self.repeated.retain(|id, report| is_listed(id, report.token));
        if was_suspended && !self.shards.is_empty() {
            world.count("a suspended worker resumes");
        }
        if response.expired {
            world.count("a session expires");
        }

        for listed in &response.shards {
            let id = id_of(listed);
            if listed.release && self.names_requests {
                self.requests.insert(id.clone(), listed.release_id);
            }
            match self.shards.get_mut(&id) {
                None if listed.release => self.report(id, listed.token, ShardReportType::Released),
                None if self.failed.contains(&(id.clone(), listed.token)) => {}
                None => {
                    let phase = Phase::LoadingUntil(now + world.millis(0..300));
                    let key = listed.lineage[0].clone();
                    let token = listed.token;
                    let units = units_of(listed);
                    self.shards.insert(id, Shard { token, units, key, state: None, phase });
                }
                Some(shard) if listed.release && !matches!(shard.phase, Phase::SavingUntil(_)) => {
                    let hangs = world.is_connected() && world.fault("a save hangs", 4);
                    let time = if hangs { HANGS_FOR } else { world.millis(0..1_500) };
                    shard.phase = Phase::SavingUntil(now + time);
                }
                // The oracle finds it if they differ.
                Some(shard) => shard.units = units_of(listed),
            }
        }
    }

    /// Completes the loads and saves that are due.
    fn finish_work(&mut self, world: &World) {
        let now = Instant::now();
        for (id, mut shard) in self.shards.clone() {
            let event = match shard.phase {
                Phase::LoadingUntil(at) | Phase::SavingUntil(at) if at > now => continue,
                Phase::Serving => continue,
                Phase::LoadingUntil(_) if world.fault("a load fails", 3) => ShardReportType::Failed,
                Phase::LoadingUntil(_) => ShardReportType::Serving,
                Phase::SavingUntil(_) if world.fault("a save fails", 5) => {
                    ShardReportType::SaveFailed
                }
                Phase::SavingUntil(_) => ShardReportType::Released,
            };

            let token = shard.token;
            self.shards.remove(&id);
            match event {
                ShardReportType::Failed => _ = self.failed.insert((id.clone(), token)),
                ShardReportType::Released => {
                    if let Some(state) = shard.state {
                        let hits = world.ledger().hits(state);
                        world.save(state, hits, token);
                    }
                    world.count("a shard is released");
                }
                _ => {
                    if world.is_named() && shard.state.is_none() {
                        shard.state = Some(world.ledger().load(id.clone(), &shard.key, token));
                    }
                    self.shards.insert(id.clone(), Shard { phase: Phase::Serving, ..shard });
                }
            }
            self.report(id, token, event);
        }
    }

    fn count_hits(&self, world: &World) {
        if self.valid_until <= Some(Instant::now()) {
            return;
        }
        for shard in self.shards.values() {
            if let (Phase::Serving, Some(state)) = (shard.phase, shard.state) {
                world.ledger().hit(state, shard.token);
            }
        }
    }

    /// Reports a shard as released with the token of one that it serves: that shard itself, or any other.
    fn add_wrong_report(&mut self, world: &World, set: &str) {
        let serving = self.shards.iter().find(|(_, shard)| matches!(shard.phase, Phase::Serving));
        let Some((_, &Shard { token, .. })) = serving else { return };
        let id = world.draw_partition_of(set);
        // Nobody could tell that a report is wrong if the shard was asked for.
        let was_asked_for = |shard: &Shard| matches!(shard.phase, Phase::SavingUntil(_));
        let may_be_asked_for =
            self.shards.get(&id).is_some_and(was_asked_for) || !self.reports.is_empty();
        if !may_be_asked_for && world.fault("a report is wrong", 10) {
            let mut report = ShardReport { partition: id.to_string(), token, ..Default::default() };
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

    fn report(&mut self, id: PartitionId, token: i64, event: ShardReportType) {
        let mut report = ShardReport { partition: id.to_string(), token, ..Default::default() };
        report.set_type(event);
        report.error = "disk full\nat line 1".to_owned();
        report.release_id = self.requests.get(&id).copied().unwrap_or(0);
        if event == ShardReportType::Released && report.release_id != 0 {
            self.repeated.insert(id, report.clone());
        }
        self.reports.push(report);
    }
}

fn units_of(listed: &OwnedShard) -> Units {
    listed.units.iter().map(|(resource, units)| (name(resource), units.names.clone())).collect()
}

fn id_of(listed: &OwnedShard) -> PartitionId {
    PartitionId::parse(&listed.partition).unwrap()
}
