//! The connection map, its alerts and placement, with the library's workers and reporters. Only their dialing is simulated.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_client::{
    OwnershipEvent, SessionOptions, WorkerProfile,
    internal::{LinkKeeper, when_some},
};
use quorate_core::{
    Alert, Command, ConnectionObservation, ConnectionState, ConnectionStatus, Link, LinkState,
    MemberId, Name, PartitionId, ProcessEdge, State,
    fixtures::{chain, name},
    internal::link::broken,
};
use quorate_testkit::{
    SimCluster,
    internal::{SimProgram, simulated, until},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::commands::done;

/// The directed pairs of workers between which nothing passes.
type Cut = BTreeSet<(Name, Name)>;

struct Fleet {
    cluster: SimCluster,
    programs: Vec<SimProgram>,
    cut: Arc<watch::Sender<Cut>>,
}

fn worker(number: usize) -> Name {
    name(&format!("w{number}"))
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Releases at once what it is asked to, and reports on the links that it dials, if it does.
async fn serve(program: SimProgram, own: Name, mut cut: Option<watch::Receiver<Cut>>) {
    let (client, mut keeper) = (program.client(), None);
    let profile = WorkerProfile { address: format!("{own}:1"), ..WorkerProfile::default() };
    let mut ownership = client.own_partitions(&own, profile, SessionOptions::default());
    loop {
        tokio::select! {
            biased;
            event = ownership.next() => match event {
                Ok(OwnershipEvent::Registered(session)) => keeper = Some(LinkKeeper::start(&client, &own, session)),
                Ok(OwnershipEvent::ReleaseRequested(it) | OwnershipEvent::Deleted(it)) => ownership.release(&it),
                Ok(_) | Err(_) => {}
            },
            () = when_some(keeper.as_mut().map(LinkKeeper::changed)) => {}
            changed = when_some(cut.as_mut().map(watch::Receiver::changed)) => if changed.is_err() {
                return;
            },
        }
        let Some((keeper, cut)) = keeper.as_ref().zip(cut.as_ref()) else { continue };
        for (id, link) in keeper.links().into_iter().filter(|(id, _)| id.from == own) {
            let is_cut = cut.borrow().contains(&(id.from.clone(), id.to.clone()));
            keeper.observe(
                &id,
                Some(link.epoch),
                if is_cut { broken("timed out") } else { ConnectionObservation::Up },
            );
        }
    }
}

fn owner(state: &State, index: u32) -> Option<Name> {
    Some(state.partition(&PartitionId::new(name("n"), index))?.owner.clone()?.worker)
}

impl Fleet {
    /// Starts workers, and a network whose partitions must all be on different ones.
    async fn start(workers: usize, edges: &[(u32, u32)], reports: bool) -> Self {
        let (cluster, cut) =
            (SimCluster::serving(3).await, Arc::new(watch::Sender::new(Cut::new())));
        let programs: Vec<_> = (0..workers).map(|_| cluster.program()).collect();
        for (number, program) in programs.iter().enumerate() {
            program.spawn(serve(program.clone(), worker(number), reports.then(|| cut.subscribe())));
        }
        let fleet = Self { cluster, programs, cut };
        until("the workers register", async || fleet.state().workers() == workers).await;
        let mut network =
            chain("n", edges.iter().map(|(from, to)| from.max(to) + 1).max().unwrap());
        network.spec.processes.iter_mut().for_each(|it| it.anti_affinity = Some(name("apart")));
        let edge = |(from, to): &(u32, u32)| ProcessEdge {
            from: name(&format!("p{from}")),
            to: name(&format!("p{to}")),
            rate: 1,
        };
        network.spec.connections = edges.iter().map(edge).collect();
        done(fleet.cluster.node(1).coordinator(), Command::ApplyNetwork(network)).await;
        let is_ready = || {
            fleet.state().all::<ConnectionStatus>().count() == edges.len()
                && (!reports || fleet.is_true())
        };
        until("the connections are reported", async || is_ready()).await;
        fleet
    }

    fn state(&self) -> State {
        let views = self.cluster.nodes().map(|it| it.coordinator().view());
        views.max_by_key(|it| it.state.revision()).unwrap().state.clone()
    }

    /// Returns the workers of two partitions.
    fn ends(&self, from: u32, to: u32) -> (Name, Name) {
        owner(&self.state(), from).zip(owner(&self.state(), to)).unwrap()
    }

    /// Returns whether every link and every connection shows what is so.
    fn is_true(&self) -> bool {
        let (state, cut) = (self.state(), self.cut.borrow());
        let is_link_true = |(id, link): (quorate_core::LinkId, &Link)| {
            link.state()
                == if cut.contains(&(id.from, id.to)) { LinkState::Broken } else { LinkState::Up }
        };
        let is_status_true = |(id, status): (quorate_core::ConnectionId, &ConnectionStatus)| {
            let is_cut = cut.contains(&owner(&state, id.from).zip(owner(&state, id.to)).unwrap());
            status.state != ConnectionState::Connecting
                && (status.state == ConnectionState::Up) != is_cut
        };
        state.all::<Link>().all(is_link_true) && state.all::<ConnectionStatus>().all(is_status_true)
    }

    fn alerts(&self) -> BTreeMap<String, String> {
        self.state().all::<Alert>().map(|(id, it)| (id.to_string(), it.message.clone())).collect()
    }

    async fn within(&self, limit: u64, what: &str, holds: impl Fn(&Self) -> bool) {
        let began = Instant::now();
        while !holds(self) {
            assert!(
                began.elapsed() < seconds(limit),
                "not within {limit} s: {what}; cut {:?}, {:?}",
                *self.cut.borrow(),
                self.alerts()
            );
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Stops two of the three coordinators while `during` runs.
    async fn outage(&mut self, length: Duration, during: impl FnOnce(&Self)) {
        [1, 2].map(MemberId).into_iter().for_each(|it| self.cluster.crash(it));
        sleep(length / 2).await;
        during(self);
        sleep(length / 2).await;
        self.cluster.start_stopped().await.unwrap();
        self.cluster.wait_until_serving().await;
    }
}

#[tokio::test(crate = "simulated")]
async fn a_link_that_breaks_during_an_outage_is_reported_afterwards() {
    let mut fleet = Fleet::start(2, &[(0, 1)], true).await;
    let (ends, epoch) =
        (fleet.ends(0, 1), |fleet: &Fleet| fleet.state().all::<Link>().next().unwrap().1.epoch);
    let before = epoch(&fleet);
    fleet.outage(seconds(4), |it| _ = it.cut.send_replace([ends].into())).await;
    fleet.within(3, "the map is true", Fleet::is_true).await;
    assert_eq!(epoch(&fleet), before, "the sessions have lasted");
    let revision = fleet.state().revision();
    sleep(seconds(8)).await;
    assert_eq!(fleet.state().revision(), revision, "a true map costs no writes");
}

#[tokio::test(crate = "simulated")]
async fn an_unreachable_worker_raises_one_alert_until_it_is_reachable_again() {
    let fleet = Fleet::start(5, &[(0, 3), (1, 3), (2, 3), (3, 0)], true).await;
    let lost = fleet.ends(0, 3).1;
    let others = (0..5).map(worker).filter(|it| *it != lost);
    fleet.cut.send_replace(
        others.flat_map(|it| [(it.clone(), lost.clone()), (lost.clone(), it)]).collect(),
    );
    fleet.within(25, "an alert", |it| !it.alerts().is_empty()).await;
    fleet
        .within(5, "the partition leaves", |it| owner(&it.state(), 3).is_some_and(|it| it != lost))
        .await;
    sleep(seconds(20)).await;
    let alerts = fleet.alerts();
    assert_eq!(alerts.keys().collect::<Vec<_>>(), [&format!("link_failing/{lost}")]);
    assert!(
        alerts
            .values()
            .all(|it| it.contains("3 inbound and 1 outbound") && it.ends_with("timed out")),
        "{alerts:?}"
    );
    fleet.cut.send_replace(Cut::new());
    fleet.within(25, "the alert ends", |it| it.alerts().is_empty()).await;
}

#[tokio::test(crate = "simulated")]
async fn a_flapping_link_raises_an_alert_that_stays() {
    for (down, up) in [(35, 5), (1, 9), (3, 3)] {
        let fleet = Fleet::start(2, &[(0, 1)], true).await;
        let (cut, ends) = (fleet.cut.clone(), fleet.ends(0, 1));
        let flapping = tokio::spawn(async move {
            for (now, length) in [([ends].into(), down), (Cut::new(), up)].into_iter().cycle() {
                cut.send_replace(now);
                sleep(seconds(length)).await;
            }
        });
        fleet.within(30, "an alert", |it| !it.alerts().is_empty()).await;
        for _ in 0..2 * (down + up) {
            sleep(seconds(1)).await;
            assert_eq!(fleet.alerts().len(), 1, "down for {down} s and up for {up} s");
        }
        flapping.abort();
        fleet.cluster.shutdown().await;
    }
}

#[tokio::test(crate = "simulated")]
async fn a_link_without_reports_raises_an_alert_and_a_worker_that_dies_raises_none() {
    let silent = Fleet::start(2, &[(0, 1)], false).await;
    let expected = format!("link_unknown/{}", silent.ends(0, 1).0);
    silent.within(25, "an alert", |it| it.alerts().contains_key(&expected)).await;
    silent.cluster.shutdown().await;

    let fleet = Fleet::start(3, &[(0, 1)], true).await;
    let (from, to) = fleet.ends(0, 1);
    fleet.programs[(0..3).position(|it| worker(it) == to).unwrap()].kill();
    fleet.cut.send_replace([(from.clone(), to)].into());
    for _ in 0..25 {
        sleep(seconds(1)).await;
        assert_eq!(
            (fleet.alerts(), owner(&fleet.state(), 0)),
            (BTreeMap::new(), Some(from.clone()))
        );
    }
}

/// Cuts and mends links at random, while reports are lost and the coordinators fail. `QUORATE_SEED` selects the story.
#[tokio::test(crate = "simulated")]
async fn under_random_faults_the_map_becomes_true_and_messages_flow_again() {
    const WORKERS: usize = 4;
    let mut random =
        StdRng::seed_from_u64(std::env::var("QUORATE_SEED").map_or(1, |it| it.parse().unwrap()));
    let mut fleet = Fleet::start(WORKERS, &[(0, 1), (1, 2)], true).await;
    let workers: Vec<_> = (0..WORKERS).map(worker).collect();
    for _ in 0..3 {
        let pairs =
            workers.iter().flat_map(|from| workers.iter().map(|to| (from.clone(), to.clone())));
        let mut cut: Cut =
            pairs.filter(|(from, to)| from != to && random.random_range(0..5) == 0).collect();
        let first = random.random_range(0..2);
        cut.insert(fleet.ends(first, first + 1));
        let length = Duration::from_millis(random.random_range(1_000..15_000));
        let victim = fleet.programs.choose(&mut random).unwrap().clone();
        match random.random_range(0..3) {
            0 => fleet.outage(length, |it| _ = it.cut.send_replace(cut.clone())).await,
            fault => {
                if fault == 1 {
                    victim.isolate()
                } else {
                    victim.lose_responses()
                }
                fleet.cut.send_replace(cut.clone());
                sleep(length).await;
                victim.heal();
            }
        }
        fleet.within(10, "the map is true", Fleet::is_true).await;
        let works = |[a, b, c]: [&Name; 3]| {
            a != b
                && b != c
                && a != c
                && [(a, b), (b, c)]
                    .iter()
                    .all(|(x, y)| !cut.contains(&((*x).clone(), (*y).clone())))
        };
        let triples = (0..WORKERS.pow(3))
            .map(|it| [it, it / WORKERS, it / WORKERS.pow(2)].map(|it| &workers[it % WORKERS]));
        if triples.into_iter().any(works) {
            let flows = |it: &Fleet| match [0, 1, 2].map(|index| owner(&it.state(), index)) {
                [Some(a), Some(b), Some(c)] => works([&a, &b, &c]) && it.is_true(),
                _ => false,
            };
            fleet.within(180, "messages flow", flows).await;
        }
        until("all are owned", async || (0..3).all(|it| owner(&fleet.state(), it).is_some())).await;
    }
}
