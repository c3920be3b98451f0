//! Faults of several steps, each aimed at one common mistake in the user's program.
//!
//! A scenario needs the program's help: a write to disturb, or a request from another copy. It waits a bounded time for that,
//! and records whether it came. Like any fault, it does only what a real network and real crashes can do.

use std::{cmp::Reverse, time::Duration};

use futures::future::join_all;
use quorate_core::MemberId;
use tokio::time::{Instant, sleep, timeout};

use super::{
    aim::busy_owner,
    drive::Fault,
    fault::{FaultClass, FaultKind, Scenario},
    moves::{Placement, gathered, movable_from},
    schedule::workers::Aim,
    topology::names,
    world::LOOK_EVERY,
};
use crate::{
    check::coverage::{Tracker, stale_reads::is_exposed},
    history::{FaultEvent, FaultId, OverEvent, What, program::ProgramEvent},
    net::{
        CutSet, Host, Port, balancer, endpoint,
        nft::Disturbance,
        redirect::{Redirect, Route},
        relay::{HeldWrite, Relay, Treatment},
    },
};

/// How long a scenario waits for a write, which may be a periodic one.
const WRITE_WITHIN: Duration = Duration::from_secs(5);
/// How long it waits for one copy to respond to another.
const RESPONSE_WITHIN: Duration = Duration::from_secs(2);
/// Longer than the client library's timeout of 5 s. Between embedded nodes, also short enough for a session's TTL.
const LOSE_FOR: Duration = Duration::from_millis(6_500);
/// Long enough for a background task to write, first in the held copy and then in its successor.
const HOLD_FOR: Duration = Duration::from_millis(2_500);
/// The shortest time for which the majority's writes make the isolated coordinator stale.
const ISOLATE_FOR: Duration = Duration::from_secs(4);
/// How much longer it waits for a read of a stale key. The victim's own keys change only after its session has expired.
const STALE_READ_WITHIN: Duration = Duration::from_secs(20);
/// How long a restarted copy may take to serve again. Longer than the TTL.
const SUCCEED_WITHIN: Duration = Duration::from_secs(15);
const RENEW_EVERY: Duration = Duration::from_secs(2);
const DELIVER_WITHIN: Duration = Duration::from_secs(3);

impl Fault {
    /// Finds a victim, plays the scenario, and undoes it.
    pub(super) async fn play(&self, scenario: Scenario, aim: &Aim) -> anyhow::Result<()> {
        let mut aim = aim.clone();
        // A copy that mostly forwards is busy too, but the owner of most shards writes and responds to others.
        self.world.tracked(|it| {
            aim.hosts.sort_by_key(|host| Reverse(it.service.grants_on(*host).count()))
        });
        if scenario == Scenario::LostResponse {
            // An embedded leader sends its writes to nobody.
            let leader = self.world.monitor.leader();
            aim.hosts.retain(|host| Some(*host) != leader);
        }
        let aimed = if scenario == Scenario::WithCoordinator {
            // The other copies must write, so the victim is given no shards, and should have few.
            aim.hosts.reverse();
            Some(self.world.tracked(|it| busy_owner(it, &aim.hosts, self.world.recorder.now())))
        } else {
            self.span.halt.run_until_cancelled(self.world.take_aim(&aim)).await
        };
        let Some(victim) = aimed else { return Ok(()) };

        let is_reached = match scenario {
            Scenario::LostResponse => self.lose_responses(victim).await?,
            Scenario::LostPeerResponse => self.lose_peer_responses(victim, &aim.hosts).await?,
            Scenario::WithCoordinator => self.isolate_with_coordinator(victim, &aim.hosts).await?,
            Scenario::HeldWrite => self.hold_writes(victim).await?,
        };
        if is_reached {
            self.world.recorder.add(What::Program(ProgramEvent::Reached { scenario }));
        }
        Ok(())
    }

    async fn lose_responses(&self, victim: MemberId) -> anyhow::Result<bool> {
        let relay = self.relay(victim, Treatment::LoseResponse).await;
        let Some(relay) = relay else { return Ok(false) };
        self.begin(self.id, self.injection.kind, &[victim]);

        let has_caught = self.await_catch(&relay).await;
        if has_caught {
            self.pause_for(LOSE_FOR).await;
        }
        relay.stop().await?;
        self.end(self.id);
        Ok(has_caught)
    }

    async fn lose_peer_responses(
        &self,
        victim: MemberId,
        copies: &[MemberId],
    ) -> anyhow::Result<bool> {
        let mut ways = CutSet::default();
        for copy in copies.iter().filter(|copy| **copy != victim) {
            ways.one_way(Host::Node(victim), Host::Node(*copy));
        }
        let firewall = &self.world.firewall;
        let lost_before = firewall.lost_responses().await?;
        self.begin(self.id, self.injection.kind, &[victim]);
        firewall.disturb(self.id, Disturbance::LoseResponses(ways)).await?;

        self.pause_for(RESPONSE_WITHIN).await;
        let has_lost = firewall.lost_responses().await? > lost_before;
        if has_lost {
            self.pause_for(LOSE_FOR - RESPONSE_WITHIN).await;
        }
        firewall.heal(self.id).await?;
        self.end(self.id);
        Ok(has_lost)
    }

    /// The copy first has to use the chosen coordinator. Otherwise it would only be cut off from the one that it uses.
    async fn isolate_with_coordinator(
        &self,
        victim: MemberId,
        copies: &[MemberId],
    ) -> anyhow::Result<bool> {
        let coordinators = self.world.cluster.founders();
        let mut minority = vec![victim];
        let mut redirect = None;
        if !coordinators.contains(&victim) {
            // Without a follower, the majority continues to write immediately.
            let leader = self.world.monitor.leader();
            let follower = coordinators.iter().copied().find(|host| Some(*host) != leader);
            let follower = follower.unwrap_or(coordinators[0]);
            let routes = routes_to(follower, coordinators)?;
            redirect = self.unless_unsupported(Redirect::start(victim, &routes).await);
            if redirect.is_none() {
                return Ok(false);
            }
            minority.push(follower);
        }
        let mut ways = CutSet::default();
        for other in coordinators.iter().chain(copies).filter(|host| !minority.contains(host)) {
            for host in &minority {
                ways.both_ways(Host::Node(*host), Host::Node(*other));
            }
        }

        self.begin(self.id, self.injection.kind, &minority);
        self.pause_for(LOOK_EVERY).await;
        let since = self.world.recorder.now();
        let has_worked = self.world.until(WRITE_WITHIN, |it| it.has_worked(victim, since)).await;
        self.world.firewall.disturb(self.id, Disturbance::Cut(ways)).await?;
        let cut = self.world.recorder.with_lines(<[_]>::len);
        self.pause_for(ISOLATE_FOR).await;
        let is_reached = if self.world.tracked(|it| it.activity.has_reads_and_writes()) {
            self.await_stale_read(cut, victim, copies.len()).await
        } else {
            has_worked
        };

        self.world.firewall.heal(self.id).await?;
        if let Some(redirect) = redirect {
            redirect.stop().await?;
        }
        self.end(self.id);
        Ok(is_reached)
    }

    /// Waits until the victim was asked for a key that has changed since the line `cut` of the history. Returns whether it was.
    async fn await_stale_read(&self, cut: usize, victim: MemberId, copies: usize) -> bool {
        let recorder = &self.world.recorder;
        let has_read = || recorder.with_lines(|lines| is_exposed(&lines[cut..], victim, copies));
        self.await_condition(STALE_READ_WITHIN, has_read).await
    }

    /// The writes of a dead copy arrive after its successor has worked.
    ///
    /// A live copy would cancel them, and its crash is also the fastest way to a new owner. That owner could overwrite them
    /// unseen, so it crashes too before they arrive, and the third one loads what they have left.
    async fn hold_writes(&self, victim: MemberId) -> anyhow::Result<bool> {
        let relay = self.relay(victim, Treatment::Hold).await;
        let Some(relay) = relay else { return Ok(false) };
        self.begin(self.id, self.injection.kind, &[victim]);
        if !self.await_catch(&relay).await {
            relay.stop().await?;
            self.end(self.id);
            return Ok(false);
        }
        self.pause_for(HOLD_FOR).await;

        let home = self.world.tracked(|it| movable_from(it, victim, self.world.recorder.now()));
        let writes = self.crash(victim, relay.stop()).await?;
        let has_successor = tokio::select! {
            has_successor = self.await_successor(victim, &home) => has_successor,
            never = keep_valid(&writes) => match never {},
        };
        let is_delivered = self.crash(victim, async { Ok(deliver(writes).await) }).await?;
        self.end(self.id);
        Ok(has_successor && is_delivered)
    }

    /// Gives a restarted copy the shards of its predecessor, and lets it work. Returns whether they were served.
    async fn await_successor(&self, victim: MemberId, home: &Placement) -> bool {
        let shards: Vec<String> = home.keys().cloned().collect();
        let is_served = |it: &Tracker| {
            it.service.has_all_copies()
                && shards.iter().all(|shard| it.service.server(shard).is_some())
        };
        let has_successor = self.world.until(SUCCEED_WITHIN, is_served).await;

        let back = self.world.tracked(|it| gathered(&it.service, home, victim));
        self.world.arrive(&back).await;
        self.world.let_work(&shards).await;
        self.pause_for(HOLD_FOR).await;
        has_successor
    }

    /// Kills a copy, as a fault of its own, and restarts it after `meanwhile`.
    async fn crash<T>(
        &self,
        victim: MemberId,
        meanwhile: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let id = self.world.next_fault();
        let node = self.world.cluster.node(victim)?;
        self.begin(id, FaultKind::Worker(FaultClass::Kill), &[victim]);
        node.hold_down(id);
        self.world.kill(&[victim]).await?;
        let result = meanwhile.await;
        node.let_up(id)?;
        self.end(id);
        result
    }

    /// Puts a relay between a copy and the coordinators.
    async fn relay(&self, victim: MemberId, treatment: Treatment) -> Option<Relay> {
        let coordinators = self.world.cluster.founders();
        let dialed: Vec<String> = if coordinators.contains(&victim) {
            let peers = coordinators.iter().filter(|host| **host != victim);
            peers.map(|host| endpoint(*host, Port::Peer)).collect()
        } else {
            coordinators.iter().map(|host| balancer::entry(*host)).collect()
        };
        self.unless_unsupported(Relay::start(victim, &dialed, treatment).await)
    }

    /// `None`: this machine cannot redirect connections, which the coverage shows.
    fn unless_unsupported<T>(&self, started: anyhow::Result<T>) -> Option<T> {
        started
            .inspect_err(|error| eprintln!("{} is left out: {error:#}", self.injection.kind))
            .ok()
    }

    async fn await_catch(&self, relay: &Relay) -> bool {
        self.await_condition(WRITE_WITHIN, || relay.has_caught()).await
    }

    /// Waits at most this long for a condition, and returns whether it holds.
    async fn await_condition(&self, within: Duration, holds: impl Fn() -> bool) -> bool {
        let until = Instant::now() + within;
        while !holds() && Instant::now() < until && !self.span.halt.is_cancelled() {
            sleep(LOOK_EVERY).await;
        }
        holds()
    }

    async fn pause_for(&self, time: Duration) {
        self.span.halt.run_until_cancelled(sleep(time)).await;
    }

    fn begin(&self, id: FaultId, fault: FaultKind, hosts: &[MemberId]) {
        self.world.recorder.add(What::Fault(FaultEvent {
            id,
            fault,
            detail: names(hosts),
            nodes: hosts.to_vec(),
            bootstrap: false,
            impairs: None,
        }));
    }

    fn end(&self, id: FaultId) {
        self.world.recorder.add(What::Over(OverEvent { id }));
    }
}

/// Returns the routes by which every address of the cluster, for gRPC and for HTTP, leads to one coordinator.
fn routes_to(only: MemberId, coordinators: &[MemberId]) -> anyhow::Result<Vec<Route>> {
    let mut routes = Vec::new();
    for port in [Port::Client, Port::Metrics] {
        let target = endpoint(only, port).parse()?;
        for coordinator in coordinators {
            let dialed = balancer::address(port).unwrap_or_else(|| endpoint(*coordinator, port));
            routes.push(Route { dialed: dialed.parse()?, target });
        }
    }
    Ok(routes)
}

/// Keeps the writes' session from expiring, as a faster restart or a change of the leader would.
async fn keep_valid(writes: &[HeldWrite]) -> ! {
    loop {
        // A failure shows when the writes are delivered.
        drop(timeout(RENEW_EVERY, join_all(writes.iter().map(HeldWrite::renew_session))).await);
        sleep(RENEW_EVERY).await;
    }
}

/// Sends the writes in their order. Returns whether a coordinator has judged one by its content.
async fn deliver(writes: Vec<HeldWrite>) -> bool {
    let mut is_judged = false;
    let all = async {
        for write in writes {
            match write.deliver().await {
                Ok(is_in_time) => is_judged |= is_in_time,
                Err(error) => eprintln!("a held write could not be delivered: {error:#}"),
            }
        }
    };
    // The others stay lost, as they may on a real network.
    drop(timeout(DELIVER_WITHIN, all).await);
    is_judged
}
