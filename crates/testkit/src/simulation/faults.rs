//! What goes wrong, when: drawn from the seed.
//!
//! Owns the choice and the healing. Every kind comes once before any comes again. Must not know
//! what the cluster is used for.

use std::time::Duration;

use quorate_control::coordinator::Coordinator;
use quorate_core::{Level, MemberId};
use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use tokio::time::{Instant, sleep, timeout};

use super::{calm, links, liveness, members::Members, observer, story::Story};
use crate::{Conditions, SimCluster};

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
#[non_exhaustive]
pub enum Kind {
    /// A minority with the leader in it against the rest.
    LeaderInMinority,
    /// Every member sees two others.
    Ring,
    /// Messages from one member to another get lost.
    OneWay,
    /// Everybody on their own.
    Shattered,
    /// Connections break all the time.
    Breaks,
    /// Messages take long.
    Slow,
    /// The leader loses its power.
    CrashLeader,
    /// A minority loses its power.
    CrashMinority,
    /// Everybody loses their power at once.
    CrashAll,
    /// Each member in turn is stopped and started.
    RollingRestart,
    /// Leadership is handed on again and again.
    Transfers,
    /// A wall clock jumps.
    ClockStep,
    /// A member crashes while it is cut off, and comes back before the links do.
    CrashCutOff,
    /// Disks take long to make something durable, the leader's among them.
    SlowDisks,
    /// Members take a leader that is well for gone.
    FalseAlarms,
    /// Each direction of each connection is held for a time of its own.
    Holds,
    /// Arbitrary links are cut or blocked, and a minority may be down.
    Connectivity,
    /// Links have little bandwidth.
    Throttled,
    /// The disks of a minority complete no fsync.
    HungDisks,
    /// Members are paused, mostly the leader among them.
    Pauses,
}

/// Those with the most variants are listed more than once.
const KINDS: [Kind; 24] = [
    Kind::LeaderInMinority,
    Kind::Ring,
    Kind::OneWay,
    Kind::Shattered,
    Kind::Breaks,
    Kind::Slow,
    Kind::CrashLeader,
    Kind::CrashMinority,
    Kind::CrashAll,
    Kind::RollingRestart,
    Kind::Transfers,
    Kind::ClockStep,
    Kind::CrashCutOff,
    Kind::SlowDisks,
    Kind::FalseAlarms,
    Kind::Holds,
    Kind::Holds,
    Kind::Holds,
    Kind::Connectivity,
    Kind::Connectivity,
    Kind::Throttled,
    Kind::HungDisks,
    Kind::Pauses,
    Kind::Pauses,
];

/// How long a member may take to start that was in the cluster before.
const START_MAX: Duration = Duration::from_secs(60);

/// Makes faults in a cluster.
pub(super) struct Faults {
    pub(super) cluster: SimCluster,
    pub(super) members: Members,
    pub(super) story: Story,
    random: StdRng,
    /// None: all kinds.
    pub(super) only: Option<Kind>,
    deck: Vec<Kind>,
    /// Violations of liveness.
    pub(super) outages: Vec<String>,
    /// How many of each kind were made.
    pub(super) made: Vec<Kind>,
    /// How many lives ended in a crash.
    pub(super) crashes: u64,
}

impl Faults {
    pub(super) fn new(cluster: SimCluster, story: Story, seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed);
        let (members, deck, made) = (Members::default(), Vec::new(), Vec::new());
        Self {
            cluster,
            members,
            story,
            random,
            only: None,
            deck,
            outages: Vec::new(),
            made,
            crashes: 0,
        }
    }

    /// Lets callers reach a member that runs, and follows what it applies.
    pub(super) fn introduce(&self, id: MemberId) {
        let Ok(coordinator) = self.cluster.coordinator(id) else { return };
        self.members.add(id);
        tokio::spawn(observer::observe(coordinator.clone(), self.story.clone()));
    }

    /// One fault after the other until the time is up; afterwards nothing is wrong any more.
    ///
    /// # Errors
    /// When a member does not start again.
    pub(super) async fn run(&mut self, until: Instant) -> Result<(), String> {
        while Instant::now() < until {
            sleep(self.draw(200..2_500)).await;
            if self.deck.is_empty() {
                self.deck = self.only.map_or(KINDS.to_vec(), |kind| vec![kind]);
                self.deck.shuffle(&mut self.random);
            }
            let Some(kind) = self.deck.pop() else { continue };
            tracing::debug!(?kind, at = ?self.story.now(), "fault");
            self.made.push(kind);
            self.make(kind).await?;
        }
        Ok(())
    }

    fn draw(&mut self, ms: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(ms))
    }

    async fn make(&mut self, kind: Kind) -> Result<(), String> {
        let mut ids: Vec<MemberId> = self.cluster.members().collect();
        ids.shuffle(&mut self.random);
        if let Ok(leader) = self.cluster.leader(Duration::from_secs(1)).await {
            ids.sort_by_key(|id| *id != leader);
        }
        let minority = ids.len().div_ceil(2) - 1;
        let (network, random) = (&self.cluster.network().clone(), &mut self.random);
        match kind {
            Kind::LeaderInMinority => {
                let (few, many) = ids.split_at(random.random_range(1..=minority.max(1)));
                network.partition(few, many);
            }
            Kind::Ring => links::ring(network, &ids),
            Kind::OneWay => links::one_way(network, &ids, random),
            Kind::Shattered => network.partition(&ids, &ids),
            Kind::Breaks => network.set_conditions(Conditions { breaks_ppm: 100_000, ..calm() }),
            Kind::Slow => {
                let (delay_min, delay_max) =
                    (Duration::from_millis(20), Duration::from_millis(400));
                network.set_conditions(Conditions { delay_min, delay_max, ..calm() });
            }
            Kind::Throttled => links::throttle(network, &ids, random),
            Kind::Holds => return self.hold().await,
            Kind::Connectivity => return self.disconnect(&ids, minority).await,
            Kind::HungDisks => return self.hang(&ids, minority).await,
            Kind::Pauses => return self.pause(&ids, minority).await,
            Kind::CrashLeader => return self.crash(&ids[..1]).await,
            Kind::CrashMinority => return self.crash(&ids[1..=minority.max(1)]).await,
            Kind::CrashAll => return self.crash(&ids).await,
            Kind::RollingRestart => return self.roll(&ids).await,
            Kind::Transfers => return self.transfer(&ids).await,
            Kind::ClockStep => {
                let skew = self.random.random_range(-100_000..100_000);
                if let Ok(clock) = self.cluster.clock(ids[0]) {
                    clock.set_skew_ms(skew);
                }
            }
            Kind::CrashCutOff => {
                self.cluster.network().partition(&ids[..1], &ids[1..]);
                sleep(self.draw(100..2_000)).await;
                self.crash(&ids[..1]).await?;
            }
            Kind::SlowDisks => self.slow(&ids),
            Kind::FalseAlarms => return self.alarm(&ids).await,
        }
        sleep(self.draw(300..5_000)).await;
        self.cluster.mend_disks();
        network.heal_members();
        network.set_conditions(calm());
        Ok(())
    }

    async fn hold(&mut self) -> Result<(), String> {
        for _ in 0..self.random.random_range(1..=3) {
            let ids: Vec<MemberId> = self.cluster.members().collect();
            let leader = self.cluster.leader(Duration::from_secs(1)).await.unwrap_or(ids[0]);
            links::hold((self.cluster.network(), &self.members), &ids, leader, &mut self.random)
                .await;
            sleep(self.draw(100..600)).await;
        }
        Ok(())
    }

    async fn disconnect(&mut self, ids: &[MemberId], minority: usize) -> Result<(), String> {
        let down = self.random.random_range(0..=2 * minority) / 2;
        let down: Vec<MemberId> = ids[1..].sample(&mut self.random, down).copied().collect();
        self.cut_power(&down);
        links::scramble(self.cluster.network(), ids, &mut self.random);
        self.check_liveness(Kind::Connectivity, &[]).await;
        self.cluster.network().heal_members();
        for id in down {
            self.restart(id).await?;
        }
        Ok(())
    }

    async fn hang(&mut self, ids: &[MemberId], minority: usize) -> Result<(), String> {
        let first = usize::from(self.random.random_ratio(1, 4));
        let hung = &ids[first..first + self.random.random_range(1..=minority.max(1))];
        for id in hung {
            self.cluster.slow_disk(*id, liveness::DURATION).map_err(|error| error.to_string())?;
        }
        self.check_liveness(Kind::HungDisks, hung).await;
        self.cluster.mend_disks();
        Ok(())
    }

    async fn pause(&mut self, ids: &[MemberId], minority: usize) -> Result<(), String> {
        let first = usize::from(self.random.random_ratio(1, 4));
        let count = self.random.random_range(1..=minority + 1);
        let paused = &ids[first..first + count];
        paused.iter().for_each(|id| self.cluster.pause(*id));
        if self.random.random_ratio(1, 4) {
            self.check_liveness(Kind::Pauses, &[]).await;
        } else {
            sleep(self.draw(100..4_000)).await;
        }
        paused.iter().for_each(|id| self.cluster.resume(*id));
        Ok(())
    }

    async fn check_liveness(&mut self, kind: Kind, hung: &[MemberId]) {
        let began = self.story.now();
        if let Err(outage) = liveness::check(&self.cluster, hung).await {
            self.outages.push(format!("{kind:?} at {began:?}: {outage}"));
        }
    }

    fn slow(&mut self, ids: &[MemberId]) {
        let slow = self.random.random_range(1..=ids.len());
        for id in &ids[..slow] {
            let barrier = self.draw(100..1_500);
            // There is such a member: it was asked for.
            let _ = self.cluster.slow_disk(*id, barrier);
        }
    }

    /// One alone, some, or all at once.
    async fn alarm(&mut self, ids: &[MemberId]) -> Result<(), String> {
        for _ in 0..self.random.random_range(3..10) {
            let alarmed = self.random.random_range(1..=ids.len());
            for id in ids.sample(&mut self.random, alarmed) {
                self.cluster.doubt_leader(*id).map_err(|error| error.to_string())?;
            }
            sleep(self.draw(0..300)).await;
        }
        Ok(())
    }

    fn cut_power(&mut self, ids: &[MemberId]) {
        for id in ids {
            self.members.remove(*id);
            self.cluster.crash(*id);
            self.crashes += 1;
        }
    }

    async fn crash(&mut self, ids: &[MemberId]) -> Result<(), String> {
        self.cut_power(ids);
        sleep(self.draw(50..3_000)).await;
        for id in ids {
            self.restart(*id).await?;
        }
        Ok(())
    }

    async fn roll(&mut self, ids: &[MemberId]) -> Result<(), String> {
        for id in ids {
            self.members.remove(*id);
            self.cluster.stop(*id).await;
            sleep(self.draw(50..800)).await;
            self.restart(*id).await?;
        }
        Ok(())
    }

    /// Starts a member that does not run. It comes back with the newest release.
    async fn restart(&mut self, id: MemberId) -> Result<(), String> {
        self.cluster.replace(id, Level::NEWEST).map_err(|error| error.to_string())?;
        let started = timeout(START_MAX, self.cluster.restart(id)).await;
        let started = started.map_err(|_| format!("it still waits after {START_MAX:?}"));
        started
            .and_then(|started| started.map_err(|error| error.to_string()))
            .map_err(|error| format!("member {id} did not start again: {error}"))?;
        self.introduce(id);
        Ok(())
    }

    /// Replaces the members that still run the old release. The level of the cluster may be raised only
    /// when the last of them is gone, and then it is.
    ///
    /// # Errors
    /// When it was raised before, or is not afterwards, or when a member does not start again.
    pub(super) async fn upgrade(&mut self, within: Duration) -> Result<(), String> {
        let known = |it: &Coordinator| (it.member_id(), it.level_known(), it.view().state.level());
        let all: Vec<_> = self.coordinators().map(known).collect();
        let old = all.iter().filter(|(_, known, _)| *known < Level::NEWEST);
        let old: Vec<MemberId> = old.map(|(id, ..)| *id).collect();
        if let Some((id, _, level)) = all.iter().find(|(.., level)| *level > Level::SERVED_MIN)
            && !old.is_empty()
        {
            return Err(format!("member {id} is at level {level}, and {old:?} do not know it"));
        }
        self.roll(&old).await?;
        let give_up = Instant::now() + within;
        while self.coordinators().any(|it| it.view().state.level() < Level::NEWEST) {
            if Instant::now() >= give_up {
                return Err(format!("the level was not raised within {within:?}"));
            }
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    fn coordinators(&self) -> impl Iterator<Item = &Coordinator> {
        self.cluster.running().filter_map(|id| self.cluster.coordinator(id).ok())
    }

    async fn transfer(&mut self, ids: &[MemberId]) -> Result<(), String> {
        for _ in 0..self.random.random_range(3..10) {
            let target = ids.choose(&mut self.random).copied();
            if let Some(Ok(member)) =
                ids.choose(&mut self.random).map(|id| self.cluster.coordinator(*id))
            {
                let deadline = Instant::now() + Duration::from_secs(1);
                // Refused while leadership is changing anyway.
                drop(member.transfer_leader(target, deadline).await);
            }
            sleep(self.draw(0..300)).await;
        }
        Ok(())
    }
}
