//! A cluster under faults in simulated time: everything that happens follows from one seed.
//!
//! ```text
//!   seed ─► faults ─► SimCluster ◄─ programs with the real client ─► story ─► invariants
//!                         └───────── observer ────────────────────────┘
//! ```
//!
//! Coordinators and the client library are the real ones; disks, network and clocks are simulated.
//! Each simulation is an upgrade, too: members begin with the previous release, and come back from a fault
//! with the newest. [`run`] lets programs use the cluster while faults hit the members and the
//! programs' own hosts. Then it heals everything, waits until all have recovered, and checks what
//! everybody saw against each invariant, one file each in `invariant`. `liveness` checks that the
//! cluster serves while a fault lasts.
//!
//! On one build, a seed determines the execution ([`crate::repeats`]). The trace verifies that.
//!
//! What it does not do: HTTP/2 and TLS, full disks, real time. `quorate-jepsen` does.

pub(crate) mod faults;
mod invariant;
mod links;
mod liveness;
mod members;
mod observer;
mod programs;
mod recovery;
mod report;
mod story;

use std::{io, time::Duration};

use quorate_core::Level;
use quorate_node::config::Raft;
use quorate_replica::transport::grpc::Timing;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{
    Conditions, SimCluster, SimOptions,
    internal::{Variation, run_apart_with},
    simulate,
};
use faults::Faults;
use programs::{ROLES, Scene, TTLS, supervisor::Supervisor};
use recovery::RECOVERY_MAX;
use story::Story;

pub use invariant::Invariant;
pub use report::{Report, Violation};

/// The longest pause between a caller's calls, from heavy load to light. Each seed draws one.
const PAUSES_MS_MAX: [u64; 3] = [120, 300, 800];

/// How much later than it may a leader ends a session that is not kept alive.
const EXPIRY_SLACK: Duration = Duration::from_secs(2);

/// What to simulate.
#[derive(Debug, Clone, Copy)]
pub struct Simulation {
    /// Seeds all random choices.
    pub seed: u64,
    /// How long faults are injected, in simulated time.
    pub length: Duration,
    /// How many members the cluster has.
    pub members: u64,
}

/// Runs a simulation and checks its history. It blocks, and is deterministic only on a fresh thread.
///
/// # Errors
/// Fails if the runtime cannot be created. Violations are in the report.
pub fn run(simulation: Simulation) -> io::Result<Report> {
    simulate(simulation.seed, course(simulation, Variation::default()))
}

/// Like [`run`], on a new thread.
///
/// # Errors
/// Fails if the simulation cannot start, or panics.
pub fn run_apart(simulation: Simulation) -> Result<Report, String> {
    run_apart_with(simulation, Variation::default())
}

pub(crate) async fn course(simulation: Simulation, variation: Variation) -> Report {
    let mut random = StdRng::seed_from_u64(simulation.seed);
    let story = Story::begin();
    let options = options(simulation, &mut random);
    let started =
        SimCluster::start_checked(Level::SERVED_MIN, options, |server| server.etcd = true);
    let mut faults = match started.await {
        Ok(cluster) => Faults::new(cluster, story.clone(), random.random()),
        Err(error) => return Report::failed(simulation, format!("no cluster: {error}")),
    };
    faults.only = variation.only;
    faults.cluster.members().for_each(|id| faults.introduce(id));
    let until = Instant::now() + simulation.length;
    let programs = start_programs(&faults, variation, until, &mut random);
    let mut wrong = Vec::from_iter(faults.run(until).await.err());
    wrong.append(&mut faults.outages);
    let programs = programs.join_all().await;
    wrong.extend(faults.upgrade(RECOVERY_MAX).await.err());
    wrong.extend(recovery::check(&faults.cluster, &story).await.err());
    programs.iter().for_each(Supervisor::kill);
    sleep(TTLS[TTLS.len() - 1] + EXPIRY_SLACK).await;
    wrong.extend(faults.cluster.converge(RECOVERY_MAX).await.err().map(|it| it.to_string()));
    report::finish(simulation, faults, wrong).await
}

fn options(simulation: Simulation, random: &mut StdRng) -> SimOptions {
    // Often enough that checkpoints are made, logs purged, and members brought up by a checkpoint.
    let raft = Raft {
        checkpoint_entries: random.random_range(30..120),
        kept_entries: random.random_range(5..30),
        purge_entries: 1,
        ..Raft::default()
    };
    SimOptions {
        members: simulation.members,
        seed: simulation.seed,
        barrier: Duration::from_millis(random.random_range(0..4)),
        raft,
        conditions: calm(),
        ..SimOptions::default()
    }
}

/// Links without a fault, with the timeouts of the real transport.
fn calm() -> Conditions {
    let timing = Timing::of(Duration::from_millis(Raft::default().election_ms_max));
    Conditions { call_max: timing.call, patience: timing.dead_after, ..Conditions::default() }
}

fn start_programs(
    faults: &Faults,
    variation: Variation,
    until: Instant,
    random: &mut StdRng,
) -> JoinSet<Supervisor> {
    let scene = Scene {
        story: faults.story.clone(),
        members: faults.members.clone(),
        guesses: Default::default(),
        pause_ms_max: PAUSES_MS_MAX[random.random_range(0..PAUSES_MS_MAX.len())],
        until,
        has_one_address: variation.has_one_address,
    };
    let start =
        |number| Supervisor::start(faults.cluster.network(), &scene, number, random.random());
    (0..ROLES.len()).map(start).map(Supervisor::disturb).collect()
}
