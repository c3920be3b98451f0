//! Streams of jobs in a pool with several scarce resources and named units, whose settings change while the jobs run.
//!
//! Tenant 0 has a guarantee of GPUs, and submits one job at a time. The others keep a backlog of GPU jobs, or run short jobs
//! that need a licence instead. Some tenants also hold a dongle for good, or wait for it, which must not affect their jobs.
//! `QUORATE_SEEDS=FROM..TO` selects the seeds.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Allocation, AllocationId, AllocationState, Command, Holder, Name, PoolChange, Reply,
    RequestAllocation, Resources, SessionId, TenantChange,
    fixtures::{name, resources},
    internal::lease::{PoolCommand, status_of, units_of},
};

use super::{
    leader::Leader,
    streams::{Random, STOP_MS, check_seeds},
};

/// How many jobs with GPUs a seed submits.
const JOBS: usize = 400;
/// The pool's memory for each of its first GPUs.
const MEMORY_PER_GPU: u64 = 16;

#[derive(Debug, Clone)]
struct Team {
    /// The GPUs of its large jobs, and of its others. 0 if its jobs need a licence instead.
    sizes: [u64; 2],
    memory_per_gpu: u64,
    backlog: usize,
    job_ms: u64,
    /// Whether it also holds a resource for good that nobody else wants.
    has_dongle: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    End(AllocationId),
    Submit(usize),
    Change,
    /// Replaces a GPU with a new one, whether or not a job has it.
    Swap,
}

#[derive(Debug)]
struct Job {
    team: usize,
    gpus: u64,
    submitted_ms: u64,
    /// When it became the first of its tenant's waiting jobs.
    first_ms: Option<u64>,
    started_ms: Option<u64>,
    ends_ms: u64,
    /// When a grant was first revoked for it.
    preempted_ms: Option<u64>,
}

struct Run {
    random: Random,
    leader: Leader,
    session: SessionId,
    gpus: u64,
    guarantee: u64,
    teams: Vec<Team>,
    jobs: BTreeMap<AllocationId, Job>,
    events: BTreeSet<(u64, Event)>,
    changed_ms: u64,
    /// Until when the memory last did not suffice for all GPUs.
    memory_short_ms: u64,
    gpu_jobs: usize,
    findings: BTreeMap<&'static str, String>,
}

fn tenant(team: usize) -> Name {
    name(&format!("t{team}"))
}

fn units(count: u64) -> BTreeMap<Name, Vec<String>> {
    [(name("gpu"), (0..count).map(|it| it.to_string()).collect())].into()
}

impl Team {
    fn draw(random: &mut Random, number: usize, gpus: u64) -> Self {
        let large = random.of(&[1, gpus / 2]);
        let mut team = Self {
            sizes: [large, random.of(&[1, large])],
            memory_per_gpu: random.of(&[1, 8, 16, 16, 16, 24]),
            backlog: if number == 0 { 1 } else { random.of(&[2, 6, 6]) },
            job_ms: random.of(&[10_000, 60_000]),
            has_dongle: number == 1 && random.of(&[false, true]),
        };
        if number > 1 && random.of(&[false, false, true]) {
            team.sizes = [0, 0];
            team.memory_per_gpu = 1;
            team.job_ms = 10_000;
        }
        team
    }
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let gpus = random.of(&[2, 4, 8]);
        let teams: Vec<_> =
            (0..random.of(&[2, 3, 4])).map(|it| Team::draw(&mut random, it, gpus)).collect();
        let guarantee = random.of(&[0, gpus / 2, gpus / 2]);

        let mut pool = PoolChange::default();
        pool.units = units(gpus);
        // A little more, for the jobs without a GPU.
        let memory = MEMORY_PER_GPU * gpus + 1;
        pool.capacity = [(name("memory"), memory), (name("seat"), 1), (name("dongle"), 1)].into();
        pool.tenants = (0..teams.len()).map(|it| (tenant(it), TenantChange::default())).collect();
        pool.tenants.get_mut(&tenant(0)).unwrap().guarantee = [(name("gpu"), guarantee)].into();
        let mut leader = Leader::new();
        leader.apply(Command::Pool(PoolCommand::Create(name("p"), Box::new(pool))));

        let changes = random.of(&[false, true]).then_some((leader.now_ms + 1, Event::Change));
        Self {
            random,
            session: leader.open_session(),
            leader,
            gpus,
            guarantee,
            teams,
            jobs: BTreeMap::new(),
            events: changes.into_iter().collect(),
            changed_ms: 0,
            memory_short_ms: 0,
            gpu_jobs: 0,
            findings: BTreeMap::new(),
        }
    }

    /// Adds what no job should notice: requests for the dongle, and the replacement of GPUs.
    fn add_bystanders(&mut self, seed: u64) {
        let mut random = Random(!seed);
        let teams: Vec<_> = (0..self.teams.len()).collect();
        if random.of(&[false, true]) {
            self.request(random.of(&teams), resources([("dongle", 1)]));
            self.leader.pass();
            for team in teams {
                // Ten are more than a pass considers at first.
                for _ in 0..random.of(&[0, 1, 10]) {
                    self.request(team, resources([("dongle", 1)]));
                }
            }
        }
        if random.of(&[false, true]) {
            self.events.insert((self.leader.now_ms + 1, Event::Swap));
        }
    }

    fn run(&mut self) {
        for (number, team) in self.teams.clone().into_iter().enumerate() {
            if team.has_dongle {
                self.request(number, resources([("dongle", 1)]));
            }
            (0..team.backlog).for_each(|_| self.submit(number));
        }
        // The second bound ends a run in which those starve.
        while self.gpu_jobs < JOBS && self.jobs.len() < 8 * JOBS {
            self.decide();
            let Some((at_ms, event)) = self.events.pop_first() else { break };
            self.check_waits(at_ms);
            self.leader.now_ms = at_ms;
            match event {
                Event::End(id) => self.end(&id),
                Event::Submit(team) => self.submit(team),
                Event::Change => self.change(),
                Event::Swap => self.swap(),
            }
        }
        assert_eq!(self.leader.state.check(), Ok(()));
        self.check_starvation();
    }

    fn request(&mut self, team: usize, amount: Resources) -> AllocationId {
        let holder = Holder::Session(self.session);
        let request = RequestAllocation {
            pool: name("p"),
            tenant: tenant(team),
            amount,
            priority: 0,
            holder,
            epoch: None,
        };
        match self.leader.apply(Command::RequestAllocation(request)) {
            Reply::RequestAllocation { id } => id,
            other => panic!("{other:?}"),
        }
    }

    fn submit(&mut self, team: usize) {
        let gpus = self.random.of(&self.teams[team].sizes);
        let memory = self.teams[team].memory_per_gpu * gpus.max(1);
        let amount = resources([("gpu", gpus), ("memory", memory), ("seat", (gpus == 0).into())]);
        let id = self.request(team, amount);
        let submitted_ms = self.leader.now_ms;
        let job = Job {
            team,
            gpus,
            submitted_ms,
            first_ms: None,
            started_ms: None,
            ends_ms: 0,
            preempted_ms: None,
        };
        self.jobs.insert(id, job);
        self.gpu_jobs += usize::from(gpus > 0);
    }

    fn end(&mut self, id: &AllocationId) {
        self.leader.release(id);
        match self.jobs[id].team {
            0 => {
                let pause_ms = self.random.of(&[1, 5_000, 70_000]);
                self.events.insert((self.leader.now_ms + pause_ms, Event::Submit(0)));
            }
            team => self.submit(team),
        }
    }

    /// Makes one of the changes of `pool set`. Every job stays possible.
    fn change(&mut self) {
        let random = &mut self.random;
        let mut change = PoolChange::default();
        let mut of_tenant = TenantChange::default();
        let mut team = random.of(&[0, 1, self.teams.len() - 1]);
        match random.of(&[0, 1, 2, 3, 4, 5, 6]) {
            0 => change.units = units(self.gpus + random.of(&[0, 1, 2])),
            1 => {
                let memory = MEMORY_PER_GPU * (self.gpus + random.of(&[0, 2])) + 1;
                change.capacity = [(name("memory"), memory)].into();
            }
            2 => of_tenant.weight = Some(random.of(&[1, 2, 3])),
            3 => of_tenant.limit = [(name("gpu"), random.of(&[None, Some(self.gpus / 2)]))].into(),
            4 => {
                team = 0;
                self.guarantee = random.of(&[0, self.gpus / 2]);
                of_tenant.guarantee = [(name("gpu"), self.guarantee)].into();
            }
            5 => change.grace_ms = Some(random.of(&[1_000, 30_000, 600_000])),
            _ => change.starving_after_ms = Some(random.of(&[5_000, 30_000])),
        }
        change.tenants = [(tenant(team), of_tenant)].into();
        if let Some(gpus) = change.units.get(&name("gpu")) {
            self.add_gpus(gpus);
        }
        self.leader.apply(Command::Pool(PoolCommand::Set(name("p"), Box::new(change))));
        assert_eq!(self.leader.state.check(), Ok(()));

        self.changed_ms = self.leader.now_ms;
        // Some changes arrive while victims are stopping.
        let pause_ms = self.random.of(&[STOP_MS / 2, 20_000, 90_000]);
        self.events.insert((self.changed_ms + pause_ms, Event::Change));
    }

    /// Adds those of `gpus` that are new. The change that removes a granted unit cannot do that too.
    fn add_gpus(&mut self, gpus: &[String]) {
        let mut all = self.listed_gpus().to_vec();
        all.retain(|gpu| !gpus.contains(gpu));
        all.extend_from_slice(gpus);
        let mut change = PoolChange::default();
        change.units = [(name("gpu"), all)].into();
        self.leader.apply(Command::Pool(PoolCommand::Set(name("p"), Box::new(change))));
    }

    fn swap(&mut self) {
        let mut gpus = self.listed_gpus().to_vec();
        gpus.remove(0);
        gpus.push(format!("new{}", self.leader.now_ms));
        self.add_gpus(&gpus);
        let mut change = PoolChange::default();
        change.units = [(name("gpu"), gpus)].into();
        self.leader.apply(Command::Pool(PoolCommand::Set(name("p"), Box::new(change))));

        let pause_ms = self.random.of(&[20_000, 90_000, 300_000]);
        self.events.insert((self.leader.now_ms + pause_ms, Event::Swap));
    }

    fn listed_gpus(&self) -> &[String] {
        &units_of(&self.leader.state, &name("p")).unwrap()[&name("gpu")]
    }

    /// Returns how many of the GPUs that the pool lists an allocation has.
    fn listed_gpus_of(&self, id: &AllocationId) -> usize {
        let status = status_of(&self.leader.state, id);
        let held = status.and_then(|status| status.units.get(&name("gpu"))).into_iter().flatten();
        held.filter(|gpu| self.listed_gpus().contains(gpu)).count()
    }

    fn free_gpus(&self) -> u64 {
        let running = self.events.iter().filter_map(|(_, event)| match event {
            Event::End(id) => Some(self.listed_gpus_of(id)),
            _ => None,
        });
        (self.listed_gpus().len() - running.sum::<usize>()) as u64
    }

    /// Checks that a victim has a GPU that the claim can get, and that too few are free.
    fn check_victim(&mut self, victim: &AllocationId) {
        let free = self.free_gpus();
        if self.listed_gpus_of(victim) == 0 {
            self.find("useless victim", format!("{victim} has only removed GPUs"));
        }
        if self.claim().is_some_and(|id| self.jobs[id].gpus <= free) {
            self.find("idle GPUs", format!("{victim} is revoked although {free} are free"));
        }
    }

    fn decide(&mut self) {
        let now_ms = self.leader.now_ms;
        let (mut granted, mut revoked) = self.leader.pass();
        // As the leader does: a grant may have made a revocation needless.
        if !granted.is_empty() && self.is_revoking() {
            let more = self.leader.pass();
            granted.extend(more.0);
            revoked.extend(more.1);
        }
        for id in granted {
            let Some(job) = self.jobs.get_mut(&id) else { continue };
            job.started_ms = Some(now_ms);
            job.ends_ms =
                now_ms + self.teams[job.team].job_ms * self.random.of(&[61, 100, 139]) / 100;
            self.events.insert((job.ends_ms, Event::End(id)));
        }
        for id in &revoked {
            self.check_victim(id);
            let job = self.jobs.get_mut(id).expect("only jobs with a GPU are revoked");
            self.events.remove(&(job.ends_ms, Event::End(id.clone())));
            job.ends_ms = job.ends_ms.min(now_ms + STOP_MS);
            self.events.insert((job.ends_ms, Event::End(id.clone())));
        }

        for team in 0..self.teams.len() {
            let waits = |job: &&mut Job| job.team == team && job.started_ms.is_none();
            if let Some(first) = self.jobs.values_mut().find(waits) {
                first.first_ms.get_or_insert(now_ms);
            }
        }

        let claim = self.claim().cloned();
        let is_revoking = self.is_revoking();
        match claim.and_then(|id| self.jobs.get_mut(&id)) {
            Some(claim) if !revoked.is_empty() => _ = claim.preempted_ms.get_or_insert(now_ms),
            None if is_revoking => {
                self.find("needless revocation", "no request is within a guarantee".to_owned());
            }
            _ => {}
        }
    }

    fn is_revoking(&self) -> bool {
        let mut all = self.leader.state.all::<Allocation>();
        all.any(|(_, it)| matches!(it.state, AllocationState::Revoking { .. }))
    }

    /// Returns the job that waits within the guarantee.
    fn claim(&self) -> Option<&AllocationId> {
        let (id, job) = self.jobs.iter().rfind(|(_, it)| it.team == 0)?;
        (job.started_ms.is_none() && job.gpus <= self.guarantee).then_some(id)
    }

    /// Checks that a claim does not wait until `until_ms`, if it has preempted or if no job needs more than its GPUs' memory.
    fn check_waits(&mut self, until_ms: u64) {
        let Some(job) = self.claim().map(|id| &self.jobs[id]) else { return };
        let is_late = |since_ms: u64| until_ms > since_ms.max(self.changed_ms) + STOP_MS;
        let pool = self.leader.state.pool(&name("p")).unwrap();
        let memory = pool.capacity.get(&name("memory"));
        // A job on a removed GPU still has its memory, which is not guaranteed.
        let granted = self.leader.state.pool_use(&name("p")).unwrap().granted.get(&name("gpu"));
        let gpus = self.free_gpus() + u64::try_from(granted).unwrap();
        if self.teams.iter().any(|team| team.memory_per_gpu * gpus >= memory) {
            self.memory_short_ms = until_ms;
        }

        let what = format!("{job:?} waits until {until_ms}");
        if job.preempted_ms.is_some_and(|it| it > self.changed_ms && is_late(it)) {
            self.find("futile preemption", what);
        } else if is_late(job.submitted_ms.max(self.memory_short_ms)) {
            self.find("guarantee", what);
        }
    }

    /// No job may be the first of its tenant's queue for the whole second half. Weights decide how fast a queue moves.
    fn check_starvation(&mut self) {
        let half_ms = self.leader.now_ms / 2;
        let starves = |job: &&Job| {
            job.started_ms.is_none() && job.first_ms.is_some_and(|first_ms| first_ms < half_ms)
        };
        if let Some(job) = self.jobs.values().find(starves) {
            self.find("starvation", format!("{job:?} still waits"));
        }
    }

    fn find(&mut self, rule: &'static str, what: String) {
        let Self { gpus, guarantee, teams, .. } = &*self;
        let finding = format!(
            "at {}: {what}; {gpus} GPUs, {guarantee} guaranteed, {teams:?}",
            self.leader.now_ms
        );
        self.findings.entry(rule).or_insert(finding);
    }
}

fn findings(seed: u64) -> Vec<(&'static str, String)> {
    let mut run = Run::new(seed);
    run.add_bystanders(seed);
    run.run();
    run.findings
        .into_iter()
        .map(|(rule, what)| (rule, format!("seed {seed}: {rule} {what}")))
        .collect()
}

fn assert_clean_without_bystanders(seed: u64) {
    let mut run = Run::new(seed);
    run.run();
    assert_eq!(run.findings, BTreeMap::new());
}

#[test]
fn a_tenant_with_more_service_does_not_overtake_a_starving_request() {
    assert_clean_without_bystanders(225);
}

#[test]
fn service_counts_every_resource_that_the_queue_is_short_of() {
    assert_clean_without_bystanders(311);
}

#[test]
#[ignore = "slow"]
fn guarantees_hold_and_nothing_starves_with_several_resources_and_changes() {
    check_seeds("mixed", findings);
}
