//! Endless streams of jobs through the real state machine: what must hold of a pool over time.
//!
//! Each tenant keeps a backlog, and submits a new job whenever one ends. `QUORATE_SEEDS=FROM..TO` selects the seeds.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    AllocationId, Command, Holder, Name, Pool, PoolPolicy, Reply, RequestAllocation, SessionId,
    Tenant,
    fixtures::{name, resources},
};

use super::leader::Leader;

const JOBS: usize = 400;
const BACKLOG: usize = 12;
/// How long a job takes to stop when it is revoked.
pub(super) const STOP_MS: u64 = 500;

/// SplitMix64.
#[derive(Clone)]
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn of<T: Copy>(&mut self, all: &[T]) -> T {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        all[usize::try_from((mixed ^ (mixed >> 31)) % all.len() as u64).unwrap()]
    }
}

#[derive(Debug, Clone)]
struct Team {
    name: Name,
    weight: u64,
    guarantee: u64,
    limit: Option<u64>,
    sizes: [u64; 3],
    lowest_priority: u32,
}

#[derive(Debug, Clone)]
struct Plan {
    seed: u64,
    capacity: u64,
    job_ms: u64,
    teams: Vec<Team>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Job {
    team: usize,
    size: u64,
    ms: u64,
    submitted_ms: u64,
    /// When it started and when it ends.
    run: Option<(u64, u64)>,
    is_preempted: bool,
}

impl Plan {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let (capacity, count) = (random.of(&[1_u64, 1, 2, 3, 4, 8]), random.of(&[2, 2, 3, 4]));
        let guarantee = random.of(&[0, 0, capacity / 2]);
        let team = |number: usize| {
            let (own, others) = if number == 0 { (guarantee, 0) } else { (0, guarantee) };
            let limit = random.of(&[None, None, None, None, None, Some(capacity.div_ceil(2))]);
            let most = limit.unwrap_or(capacity).min(capacity - others);
            let large = random.of(&[1, most.div_ceil(2), most]);
            let sizes = [large, random.of(&[1, large]), random.of(&[1, large])];
            let (name, weight) = (name(&format!("t{number}")), random.of(&[1, 1, 2, 3]));
            Team { name, weight, guarantee: own, limit, sizes, lowest_priority: 0 }
        };
        let teams = (0..count).map(team).collect();
        Self { seed, capacity, job_ms: random.of(&[20_000, 60_000, 3_600_000]), teams }
    }

    fn pool(&self) -> Pool {
        let tenants = self.teams.iter().map(|it| {
            let limit = it.limit.map(|most| (name("gpu"), most)).into_iter().collect();
            let guarantee = resources([("gpu", it.guarantee)]);
            (it.name.clone(), Tenant { weight: it.weight, guarantee, limit, priority: 0 })
        });
        let policy = PoolPolicy { grace_ms: 30_000, starving_after_ms: 30_000, idle_timeout_ms: 0 };
        Pool {
            capacity: resources([("gpu", self.capacity), ("memory", 1_000)]),
            tenants: tenants.collect(),
            policy,
        }
    }
}

struct Run<'a> {
    plan: &'a Plan,
    leader: Leader,
    session: SessionId,
    randoms: Vec<Random>,
    jobs: Vec<Job>,
    numbers: BTreeMap<AllocationId, usize>,
    ends: BTreeSet<(u64, AllocationId)>,
}

impl Run<'_> {
    /// Returns all jobs, in the order of their submission.
    fn of(plan: &Plan) -> Vec<Job> {
        let mut leader = Leader::new();
        leader.apply(Command::PutPool { name: name("p"), pool: plan.pool() });
        let randoms = (0..plan.teams.len() as u64).map(|it| Random(plan.seed * 8 + it)).collect();
        let (session, jobs, numbers, ends) =
            (leader.open_session(), Vec::new(), BTreeMap::new(), BTreeSet::new());
        let mut run = Run { plan, leader, session, randoms, jobs, numbers, ends };
        (0..BACKLOG * plan.teams.len()).for_each(|at| run.submit(at % plan.teams.len()));
        while run.jobs.len() < JOBS {
            run.decide();
            let Some((at_ms, id)) = run.ends.pop_first() else { break };
            run.leader.now_ms = at_ms;
            run.leader.release(&id);
            run.submit(run.jobs[run.numbers[&id]].team);
        }
        assert_eq!(run.leader.state.check(), Ok(()));
        run.jobs
    }

    fn submit(&mut self, team: usize) {
        let (of, random) = (&self.plan.teams[team], &mut self.randoms[team]);
        let (size, ms) =
            (random.of(&of.sizes), self.plan.job_ms * random.of(&[61, 83, 100, 117, 139]) / 100);
        let request = RequestAllocation {
            pool: name("p"),
            tenant: of.name.clone(),
            amount: resources([("gpu", size), ("memory", 1)]),
            priority: of.lowest_priority + random.of(&[0, 0, 0, 1, 2]),
            holder: Holder::Session(self.session),
            epoch: None,
        };
        let Reply::RequestAllocation { id } =
            self.leader.apply(Command::RequestAllocation(request))
        else {
            panic!()
        };
        self.numbers.insert(id, self.jobs.len());
        self.jobs.push(Job {
            team,
            size,
            ms,
            submitted_ms: self.leader.now_ms,
            run: None,
            is_preempted: false,
        });
    }

    fn decide(&mut self) {
        let ((granted, revoked), now_ms) = (self.leader.pass(), self.leader.now_ms);
        for id in granted {
            let job = &mut self.jobs[self.numbers[&id]];
            job.run = Some((now_ms, now_ms + job.ms));
            self.ends.insert((now_ms + job.ms, id));
        }
        for id in revoked {
            let job = &mut self.jobs[self.numbers[&id]];
            let (_, end_ms) = job.run.as_mut().unwrap();
            self.ends.remove(&(*end_ms, id.clone()));
            (*end_ms, job.is_preempted) = ((now_ms + STOP_MS).min(*end_ms), true);
            self.ends.insert((*end_ms, id));
        }
    }
}

/// Returns the rules that a seed's pool breaks.
fn findings(seed: u64) -> Vec<(&'static str, String)> {
    let plan = Plan::new(seed);
    let (jobs, mut found) = (Run::of(&plan), Vec::new());
    // A tenant's own priorities may delay a job, so this asks that each tenant's large jobs keep being granted.
    for (number, team) in plan.teams.iter().enumerate() {
        let half_ms = jobs.last().unwrap().submitted_ms / 2;
        let is_late =
            |it: &Job| it.team == number && it.run.is_some_and(|(at_ms, _)| at_ms >= half_ms);
        let large = || jobs.iter().filter(|it| it.team == number && it.size == team.sizes[0]);
        if jobs.len() < JOBS
            || large().any(|it| it.run.is_none() && it.submitted_ms < half_ms)
                && !large().any(is_late)
        {
            found.push((
                "starvation",
                format!("tenant {number} got no large job in the second half"),
            ));
        }
    }
    if plan.teams.iter().all(|it| it.guarantee == 0 && it.limit.is_none()) {
        found.extend(unfair(&plan, &jobs).map(|it| ("weights", it)));
    }
    let mut renamed = plan.clone();
    renamed.teams.iter_mut().zip(["z", "m", "c", "a"]).for_each(|(it, new)| it.name = name(new));
    found.extend(
        (Run::of(&renamed) != jobs).then(|| ("names", "renaming changes the outcome".to_owned())),
    );
    let mut shifted = plan.clone();
    shifted.teams[1].lowest_priority = 100;
    found.extend(
        (Run::of(&shifted) != jobs)
            .then(|| ("priorities", "a shift changes the outcome".to_owned())),
    );
    found.into_iter().map(|(rule, what)| (rule, format!("seed {seed}: {what}: {plan:?}"))).collect()
}

/// Each tenant's part of the service must be within three percentage points of its part of the weights.
fn unfair(plan: &Plan, jobs: &[Job]) -> Option<String> {
    let mut service = vec![0; plan.teams.len()];
    jobs.iter().filter(|it| it.run.is_some()).for_each(|it| service[it.team] += it.size * it.ms);
    let (total, weights) =
        (service.iter().sum::<u64>(), plan.teams.iter().map(|it| it.weight).sum::<u64>());
    let parts: Vec<_> = service
        .iter()
        .zip(&plan.teams)
        .map(|(got, it)| (1_000 * got / total, 1_000 * it.weight / weights))
        .collect();
    parts
        .iter()
        .any(|(got, due)| got.abs_diff(*due) > 30)
        .then(|| format!("got and due, per mille: {parts:?}"))
}

#[test]
fn a_tenant_at_its_limit_keeps_its_turn_beside_a_guarantee() {
    assert_eq!(findings(158), []);
}

#[test]
fn a_tenant_whose_first_request_is_always_new_gets_its_share() {
    assert_eq!(findings(280), []);
}

#[test]
#[ignore = "slow"]
fn streams_of_jobs_are_served_by_weight_whatever_the_names_and_priorities() {
    check_seeds("streams", findings);
}

/// Runs the seeds in `QUORATE_SEEDS`, and fails with the rules that they break.
#[expect(clippy::print_stdout, reason = "a run of many seeds reports its findings")]
pub(super) fn check_seeds(title: &str, findings: fn(u64) -> Vec<(&'static str, String)>) {
    #[expect(clippy::disallowed_methods, reason = "it only selects the seeds")]
    let range = std::env::var("QUORATE_SEEDS").unwrap_or_else(|_| "0..24".to_owned());
    let (from, to) = range.split_once("..").expect("QUORATE_SEEDS is FROM..TO");
    let seeds = from.parse::<u64>().unwrap()..to.parse().unwrap();
    assert!(!seeds.is_empty(), "QUORATE_SEEDS selects no seed: 5..6 is seed 5");
    let mut failed = BTreeMap::<_, BTreeSet<u64>>::new();
    for seed in seeds.clone() {
        for (rule, what) in findings(seed) {
            println!("{what}");
            failed.entry(rule).or_default().insert(seed);
        }
    }
    let counts: BTreeMap<_, _> = failed.iter().map(|(rule, seeds)| (rule, seeds.len())).collect();
    println!("{title}: seeds={} failed={counts:?}", seeds.count());
    assert!(failed.is_empty(), "{failed:?}");
}
