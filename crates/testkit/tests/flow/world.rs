//! Workers with their flows, links between them, and a store that says who owns what; each hears of it when chance has it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::{Epoch, RestoreEpoch, Revision, SessionId};
use quorate_worker::{
    flow::{
        DoneNumbers, Flow, FlowLimits, Frame, InletWiring, LinkId, OutletWiring, PeerId, ProcessId,
        ProcessName, RootEvent, RunId, Share, WindowLimits, WindowName, Wiring, Work,
    },
    message::Message,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use crate::{
    ledger::Ledger,
    network::{Network, name},
};

const WORKERS: usize = 3;
/// How many messages each source hands in.
const MESSAGES: u64 = 25;
/// How many steps there are faults for.
const FAULTY_STEPS: u64 = 2_500;
const STEPS_MAX: u64 = 400_000;
const INSTANCES: usize = 2;
/// How often a worker looks whether a partition has finished what it began, before it lets it go anyway.
const LOOKS_MAX: u32 = 300;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Faults {
    pub(crate) breaks_links: bool,
    pub(crate) moves: bool,
    pub(crate) loses_workers: bool,
}

/// What the store says.
#[derive(Clone, Default)]
struct Records {
    revision: u64,
    partitions: Vec<Partition>,
}

#[derive(Clone, Default, PartialEq, Eq)]
struct Partition {
    owner: Option<(usize, u64)>,
    epoch: u64,
    is_releasing: bool,
}

struct Worker {
    session: u64,
    flow: Flow,
    view: Records,
    running: BTreeMap<&'static str, ProcessId>,
    sources: BTreeMap<&'static str, Source>,
    with: Vec<(&'static str, Work)>,
    /// What is about to move, with how long that may take yet.
    closing: BTreeMap<usize, u32>,
}

/// A source that runs.
struct Source {
    base: u64,
    sent: u64,
    done: DoneNumbers,
}

struct Link {
    ends: [(usize, LinkId); 2],
    /// What is on its way to each end.
    under_way: [VecDeque<Frame>; 2],
}

pub(crate) struct World {
    seed: u64,
    random: StdRng,
    network: Network,
    records: Records,
    positions: BTreeMap<&'static str, u64>,
    workers: Vec<Worker>,
    links: Vec<Link>,
    breaks_links: bool,
    ledger: Ledger,
    runs: u64,
    /// How many partitions moved with something unfinished.
    pub(crate) forced: u64,
}

fn session(number: u64) -> SessionId {
    SessionId { restore: RestoreEpoch(0), revision: Revision(number) }
}

fn epoch(number: u64) -> Epoch {
    Epoch { restore: RestoreEpoch(0), revision: Revision(number) }
}

fn peer(worker: usize, of: u64) -> PeerId {
    PeerId { worker: name(&format!("w{worker}")), session: session(of) }
}

impl Worker {
    fn new(number: usize, session: u64) -> Self {
        let caller = WindowLimits { messages_max: 10, bytes_max: 1_000 };
        let mut flow = Flow::new(FlowLimits { memory_bytes_max: 2_000, hops_max: 20, caller });
        flow.set_own_id(peer(number, session));
        Self {
            session,
            flow,
            view: Records::default(),
            running: BTreeMap::new(),
            sources: BTreeMap::new(),
            with: Vec::new(),
            closing: BTreeMap::new(),
        }
    }
}

impl World {
    pub(crate) fn run(seed: u64, network: Network, faults: Faults) -> Self {
        let partitions = vec![Partition::default(); network.partitions.len()];
        let mut world = Self {
            seed,
            random: StdRng::seed_from_u64(seed),
            positions: network.sources.iter().map(|source| (*source, 0)).collect(),
            network,
            records: Records { revision: 10, partitions },
            workers: (0..WORKERS).map(|worker| Worker::new(worker, worker as u64 + 1)).collect(),
            links: Vec::new(),
            breaks_links: faults.breaks_links,
            ledger: Ledger::default(),
            runs: 0,
            forced: 0,
        };
        for step in 0..STEPS_MAX {
            if step == FAULTY_STEPS {
                world.bury();
            }
            if step < FAULTY_STEPS && world.random.random_range(0..100) == 0 {
                world.fault(faults);
            }
            world.step();
            if step >= FAULTY_STEPS && step % 64 == 0 && world.is_done() {
                return world;
            }
        }
        panic!("seed {seed}: it stands still at {:?}", world.positions);
    }

    pub(crate) fn check(&self, faults: Faults) -> u64 {
        let repeated = self.ledger.check(&self.network, MESSAGES);
        let has_reason = faults.loses_workers || self.forced > 0;
        let (seed, edges) = (self.seed, &self.network.edges);
        assert!(
            repeated == 0 || has_reason,
            "seed {seed}, {edges:?}: {repeated} repeated without a reason"
        );
        repeated
    }

    fn is_done(&self) -> bool {
        let all = self.positions.values().all(|position| *position == MESSAGES);
        let kept =
            self.workers[..WORKERS].iter().map(|worker| worker.flow.kept_bytes()).sum::<u64>();
        assert!(!all || kept == 0, "all is finished, and {kept} bytes are kept");
        all
    }

    fn step(&mut self) {
        let worker = self.random.random_range(0..WORKERS);
        match self.random.random_range(0..20) {
            0 => self.grant(),
            1 => self.hear(worker),
            2 => {
                // Those that stood still wake late.
                let wakes = self.random.random_range(0..4) == 0;
                let callers = if wakes { self.workers.len() } else { WORKERS };
                let caller = self.random.random_range(0..callers);
                self.dial(caller);
            }
            3 | 4 => self.hand_in(worker),
            5 => self.let_go(worker),
            6..=9 => self.begin(worker),
            10..=13 => self.finish(worker),
            _ => self.deliver(),
        }
    }

    fn fault(&mut self, faults: Faults) {
        let partition = self.random.random_range(0..self.records.partitions.len());
        let kind = self.random.random_range(0..6);
        match kind {
            0 if faults.breaks_links && !self.links.is_empty() => {
                let link = self.random.random_range(0..self.links.len());
                self.break_link(link);
            }
            1 if faults.moves => {
                let record = &mut self.records.partitions[partition];
                record.is_releasing = record.owner.is_some();
            }
            // It stays after all, if its owner has not released it.
            2 if faults.moves => self.records.partitions[partition].is_releasing = false,
            3 if faults.moves => {
                self.records.revision += 1;
                self.records.partitions[partition].epoch = self.records.revision;
            }
            4 if faults.loses_workers => {
                let worker = self.random.random_range(0..WORKERS);
                self.lose(worker);
            }
            5 if faults.loses_workers => {
                let worker = self.random.random_range(0..WORKERS);
                self.strand(worker);
            }
            _ => {}
        }
    }

    fn break_link(&mut self, link: usize) {
        for (worker, id) in self.links.swap_remove(link).ends {
            self.workers[worker].flow.link_down(id);
        }
    }

    /// A worker dies, its session ends, and it begins anew.
    fn lose(&mut self, worker: usize) {
        self.break_links_of(worker);
        drop(self.end_session(worker));
    }

    /// A worker stands still while its session ends. When it wakes it handles nothing any more, but calls those whom it knows,
    /// to send what it had.
    fn strand(&mut self, worker: usize) {
        self.break_links_of(worker);
        let mut stranded = self.end_session(worker);
        stranded.with.clear();
        self.workers.push(stranded);
    }

    /// There are no more faults: those that stood still have heard it by now, and are over.
    fn bury(&mut self) {
        (WORKERS..self.workers.len()).for_each(|worker| self.break_links_of(worker));
        self.workers.truncate(WORKERS);
        self.breaks_links = false;
    }

    fn break_links_of(&mut self, worker: usize) {
        while let Some(link) =
            self.links.iter().position(|link| link.ends.iter().any(|end| end.0 == worker))
        {
            self.break_link(link);
        }
    }

    /// The session of a worker ends, and it begins anew. Gives what it was.
    fn end_session(&mut self, worker: usize) -> Worker {
        self.ledger.worker_is_lost(worker);
        for partition in &mut self.records.partitions {
            if partition.owner.is_some_and(|(owner, _)| owner == worker) {
                (partition.owner, partition.is_releasing) = (None, false);
            }
        }
        self.records.revision += 1;
        let next = Worker::new(worker, self.records.revision);
        std::mem::replace(&mut self.workers[worker], next)
    }

    fn grant(&mut self) {
        let free: Vec<usize> = (0..self.records.partitions.len())
            .filter(|at| self.records.partitions[*at].owner.is_none())
            .collect();
        if let Some(at) = free.choose(&mut self.random) {
            let worker = self.random.random_range(0..WORKERS);
            self.records.revision += 1;
            let owner = Some((worker, self.workers[worker].session));
            let epoch = self.records.revision;
            self.records.partitions[*at] = Partition { owner, epoch, is_releasing: false };
        }
    }

    /// A worker hears what the store says now.
    fn hear(&mut self, at: usize) {
        self.workers[at].view = self.records.clone();
        let own = Some((at, self.workers[at].session));
        for (number, processes) in self.network.partitions.clone().iter().enumerate() {
            let record = &self.records.partitions[number];
            let ids: Vec<ProcessId> = processes
                .iter()
                .filter_map(|it| self.workers[at].running.get(it).copied())
                .collect();
            if record.owner != own {
                assert!(ids.is_empty(), "only the owner's release ends an ownership");
                continue;
            }
            if record.is_releasing {
                self.workers[at].flow.prepare_move(&ids);
                self.workers[at].closing.entry(number).or_insert(LOOKS_MAX);
            } else if self.workers[at].closing.remove(&number).is_some() {
                self.workers[at].flow.cancel_move(&ids);
            }
            for process in processes {
                self.run_process(at, process);
            }
        }
        let running: Vec<_> = self.workers[at].running.keys().copied().collect();
        for process in running {
            let wiring = self.wiring(at, process);
            let id = self.workers[at].running[process];
            self.workers[at].flow.wire(id, &wiring);
        }
    }

    fn run_process(&mut self, at: usize, process: &'static str) {
        if self.workers[at].running.contains_key(process) {
            return;
        }
        self.runs += 1;
        let full = ProcessName { network: name("net"), process: name(process) };
        let id = self.workers[at].flow.start(full, RunId(self.runs));
        self.workers[at].running.insert(process, id);
        if let Some(position) = self.positions.get(process) {
            let source = Source { base: *position, sent: 0, done: DoneNumbers::default() };
            self.workers[at].sources.insert(process, source);
        }
    }

    fn partition_of(&self, process: &str) -> usize {
        self.network.partitions.iter().position(|it| it.contains(&process)).unwrap()
    }

    fn wiring(&self, at: usize, process: &str) -> Wiring {
        let view = &self.workers[at].view;
        let of = |process: &str| &view.partitions[self.partition_of(process)];
        let own = self.partition_of(process);
        let outlet = |edge: &&(&'static str, &'static str)| {
            let to = self.partition_of(edge.1);
            let (from, to) = (u32::try_from(own).unwrap(), u32::try_from(to).unwrap());
            let window = WindowName { network: name("net"), from, to };
            let owner = of(edge.1)
                .owner
                .map(|(worker, session)| (peer(worker, session), epoch(of(edge.1).epoch)));
            OutletWiring {
                to: name(edge.1),
                port: self.network.port(**edge),
                share: Share::Copy,
                window: (!self.network.cyclic.contains(edge))
                    .then_some((window, self.network.limits)),
                owner,
            }
        };
        let inlet = |edge: &&(&'static str, &'static str)| {
            let is_cyclic = self.network.cyclic.contains(edge);
            let unfinished_max =
                if is_cyclic { u64::MAX } else { self.network.limits.messages_max };
            let epoch = epoch(of(edge.0).epoch);
            InletWiring { from: name(edge.0), is_cyclic, epoch, unfinished_max }
        };
        let edges = &self.network.edges;
        Wiring {
            epoch: epoch(view.partitions[own].epoch),
            instances: INSTANCES,
            outlets: edges.iter().filter(|edge| edge.0 == process).map(|it| outlet(&it)).collect(),
            inlets: edges.iter().filter(|edge| edge.1 == process).map(|it| inlet(&it)).collect(),
        }
    }

    /// A worker calls those that it has no link to.
    fn dial(&mut self, at: usize) {
        let owners = self.workers[at].view.partitions.iter().filter_map(|it| it.owner);
        let owners: BTreeSet<_> = owners.filter(|(worker, _)| *worker != at).collect();
        for (to, session) in owners {
            let is_known = |link: &Link| (link.ends[0].0, link.ends[1].0) == (at, to);
            let known = self.links.iter().position(is_known);
            // It may have broken, and whoever had it may say so only when there is another one.
            let is_broken = self.breaks_links && self.random.random_range(0..100) == 0;
            if (known.is_some() && !is_broken) || self.workers[to].session != session {
                continue;
            }
            let ours = self.workers[at].flow.link_up(Some(peer(to, session)));
            let theirs = self.workers[to].flow.link_up(None);
            self.links
                .push(Link { ends: [(at, ours), (to, theirs)], under_way: Default::default() });
            if let Some(known) = known {
                self.break_link(known);
            }
        }
    }

    fn deliver(&mut self) {
        if self.links.is_empty() {
            return;
        }
        let (link, end) =
            (self.random.random_range(0..self.links.len()), self.random.random_range(0..2));
        let link = &mut self.links[link];
        let ((from, out), (to, into)) = (link.ends[1 - end], link.ends[end]);
        if self.random.random_range(0..2) == 0 {
            let frame = self.workers[from].flow.take_frame(out, 300);
            link.under_way[end].extend(frame);
        } else if let Some(frame) = link.under_way[end].pop_front() {
            self.workers[to].flow.take_in(into, frame).unwrap();
        }
    }

    fn begin(&mut self, at: usize) {
        let worker = &mut self.workers[at];
        let running: Vec<_> = worker.running.iter().collect();
        let Some((process, id)) = running.choose(&mut self.random) else { return };
        let instance = self.random.random_range(0..INSTANCES);
        let process: &'static str = process;
        for work in worker.flow.begin(**id, instance, 2) {
            self.ledger.begins(&self.network, at, process, &work.message);
            worker.with.push((process, work));
        }
    }

    /// A process has handled a message. The instances of a process finish in any order, each its own in order.
    fn finish(&mut self, at: usize) {
        let worker = &mut self.workers[at];
        if worker.with.is_empty() {
            return;
        }
        let chosen = self.random.random_range(0..worker.with.len());
        let same = |(process, work): &(&str, Work), message: &Message, of: &str| {
            *process == of && work.message.key == message.key
        };
        let (of, message) = (worker.with[chosen].0, worker.with[chosen].1.message.clone());
        let first = worker.with.iter().position(|it| same(it, &message, of)).unwrap();
        let (process, Work { ticket, message }) = worker.with.remove(first);
        self.ledger.ends(process, &message);
        let result = self.network.handle(process, &message);
        worker.flow.handled(worker.running[process], ticket, result);
    }

    /// Sources hand something in, and store how far they are.
    fn hand_in(&mut self, at: usize) {
        let worker = &mut self.workers[at];
        for (name, source) in &mut worker.sources {
            let id = worker.running[name];
            for (number, event) in worker.flow.root_events(id) {
                let RootEvent::Finished(failure) = event else { panic!("nobody answers") };
                let why = failure.map(|why| why.to_string());
                self.ledger.ended.insert((*name, source.base + number), why);
                if source.done.insert(number) {
                    self.positions.insert(*name, source.base + source.done.low());
                }
            }
            let partition =
                self.network.partitions.iter().position(|it| it.contains(name)).unwrap();
            let next = source.base + source.sent + 1;
            let stops = worker.closing.contains_key(&partition) || next > MESSAGES;
            if !stops && worker.flow.has_room(id) {
                let outputs = self.network.root(name, next, self.positions[name]);
                assert_eq!(worker.flow.hand_in(id, outputs), Some(source.sent + 1));
                source.sent += 1;
            }
        }
    }

    /// A worker releases what is about to move and has finished.
    fn let_go(&mut self, at: usize) {
        let worker = &mut self.workers[at];
        for (number, looks) in worker.closing.clone() {
            let processes = &self.network.partitions[number];
            let ids: Vec<_> =
                processes.iter().filter_map(|it| worker.running.get(it).copied()).collect();
            let told = processes.iter().all(|process| {
                let source = worker.sources.get(process);
                source.is_none_or(|source| source.done.low() == source.sent)
            });
            let mut is_drained = worker.flow.is_idle(&ids) && told;
            if is_drained {
                worker.flow.confirm(&ids);
                is_drained = worker.flow.is_confirmed(&ids);
            }
            if !is_drained && looks > 0 {
                worker.closing.insert(number, looks - 1);
                continue;
            }
            if !is_drained {
                self.forced += 1;
                worker.with.retain(|(process, _)| !processes.contains(process));
                self.ledger.processes_are_stopped(processes);
            }
            for process in processes {
                if let Some(id) = worker.running.remove(process) {
                    worker.flow.stop(id);
                }
                worker.sources.remove(process);
            }
            worker.closing.remove(&number);
            let record = &mut self.records.partitions[number];
            if record.owner == Some((at, worker.session)) {
                (record.owner, record.is_releasing) = (None, false);
            }
        }
    }
}
