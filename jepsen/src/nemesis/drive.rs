//! Makes one fault, lets it stay, and heals it.
//!
//! Owns what each effect means for processes, network, disks and clocks. Invariant: whatever the
//! fault did is undone when it returns, unless the harness itself failed. Must not know when and
//! whom faults hit.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::Context;
use futures::future::try_join_all;
use quorate_core::MemberId;
use tokio::time::{Instant, sleep};

use super::{
    aim::EXPIRE_WITHIN,
    cpu,
    fault::FaultKind,
    hold, replication,
    schedule::{Effect, Injection, LONG_FAULT_MS, workers::Aim},
    world::{LOOK_EVERY, Span, World},
};
use crate::{
    cluster::{
        admin::{Ask, ask},
        barriers::{Exit, Trouble, Troubled},
        node::{Node, STOP_WITHIN},
        volume::{self, Volume},
    },
    history::{FaultEvent, FaultId, OverEvent, What},
    net::{
        CutSet, Host, bandwidth,
        delay::Delay,
        dns::Lookups,
        nft::{Disturbance, Filter},
    },
};

/// How long a coordinator may take to end after its disk has failed it.
const END_WITHIN: Duration = Duration::from_secs(5);

/// How long a restarted coordinator has to serve before the next one is stopped.
const SERVE_WITHIN: Duration = Duration::from_secs(10);

/// How long a strobing clock stays where it is.
const STROBE_EVERY: Duration = Duration::from_millis(130);

/// How long space that a coordinator frees on a full disk stays free.
const REFILL_EVERY: Duration = Duration::from_millis(50);

/// How long leadership stays with one.
const TRANSFER_EVERY: Duration = Duration::from_millis(200);

/// How long one that is killed again and again may run. Long enough for some checkpoints.
const LIVE_FOR: Duration = Duration::from_millis(900);

/// How long lookups are disturbed before a member is killed, so that short-lived caches expire.
const KILL_AFTER: Duration = Duration::from_secs(2);

/// One fault at work.
pub(super) struct Fault {
    /// Which one.
    pub(super) id: FaultId,
    /// What to do.
    pub(super) injection: Injection,
    /// With what.
    pub(super) world: Arc<World>,
    /// For how long.
    pub(super) span: Span,
    /// Whether it strikes while the copies of a service first start.
    pub(super) bootstrap: bool,
}

impl Fault {
    /// Makes it, lets it stay, and heals it.
    pub(super) async fn run(mut self) -> anyhow::Result<()> {
        let is_for_program =
            self.injection.aim.is_some() || matches!(self.injection.kind, FaultKind::Outage(_));
        if is_for_program
            && self.span.halt.run_until_cancelled(self.world.await_recovery()).await != Some(true)
        {
            return Ok(());
        }
        match (self.injection.aim.take(), self.injection.kind) {
            (Some(aim), FaultKind::Scenario(scenario)) => self.play(scenario, &aim).await,
            (Some(aim), _) => self.run_aimed(&aim).await,
            (None, FaultKind::Outage(_)) => self.run_outage().await,
            (None, _) => self.inject().await,
        }
    }

    async fn run_aimed(mut self, aim: &Aim) -> anyhow::Result<()> {
        let Some(victim) = self.span.halt.run_until_cancelled(self.world.take_aim(aim)).await
        else {
            return Ok(());
        };
        self.injection.hit(&[victim], &[self.world.cluster.founders(), &aim.hosts].concat());
        // `None`: some owners run on unknown hosts, and only a long fault shows whether it hit one.
        let shards: Option<Vec<String>> = self.world.tracked(|it| {
            it.service
                .grants_on(victim)
                .map(|it| it.holder.host.map(|_| it.partition.clone()))
                .collect()
        });
        let stays = if shards.is_some() {
            self.injection.stays
        } else {
            Duration::from_millis(LONG_FAULT_MS.start)
        };
        let Some(shards) = shards.filter(|it| aim.outlasts_session && !it.is_empty()) else {
            self.span.until = Instant::now() + stays;
            return self.inject().await;
        };

        self.span.until = Instant::now() + EXPIRE_WITHIN;
        self.span.halt = self.span.halt.child_token();
        let heal = async {
            self.world.await_failover(victim, &shards).await;
            self.span.halt.cancel();
            std::future::pending().await
        };
        tokio::select! {
            biased;
            done = self.inject() => done,
            never = heal => never,
        }
    }

    async fn run_outage(mut self) -> anyhow::Result<()> {
        // An outage that the end of the run cuts short would not outlast the TTL.
        self.span.halt = self.span.abandon.clone();
        self.span.until = Instant::now() + self.injection.stays;
        self.inject().await?;
        self.span.halt.run_until_cancelled(self.world.await_owners()).await;
        Ok(())
    }

    async fn inject(&self) -> anyhow::Result<()> {
        let is_deploy = self.injection.effect == Effect::Wipe && !self.bootstrap;
        if is_deploy && !self.world.all_ready(&self.span.halt).await {
            return Ok(());
        }
        let Injection { kind, detail, .. } = self.injection.clone();
        let nodes = self.injection.hosts();
        let impairs = self.injection.effect.impairs(self.world.cluster.founders().len() as u64);
        let Self { id, bootstrap, .. } = *self;
        let begins = FaultEvent { id, fault: kind, detail, nodes, bootstrap, impairs };
        self.world.recorder.add(What::Fault(begins));
        let done = self.work().await;
        self.world.recorder.add(What::Over(OverEvent { id: self.id }));
        done
    }

    async fn work(&self) -> anyhow::Result<()> {
        match &self.injection.effect {
            Effect::Cut(ways) => self.cut(ways).await,
            Effect::Lose { ways, percent } => {
                self.disturb(Disturbance::Lose(ways.clone(), *percent)).await
            }
            Effect::Delay { by, jitter } => self.delay(*by, *jitter).await,
            Effect::Kill => self.kill().await,
            Effect::Pause => self.pause().await,
            Effect::Step(seconds) => self.step(*seconds).await,
            Effect::Strobe(seconds) => self.strobe(*seconds).await,
            Effect::Fill => self.fill().await,
            Effect::SlowBarriers(by) => self.trouble(Trouble::Slow(*by)).await,
            Effect::FailingBarriers => self.trouble(Trouble::Fail).await,
            Effect::Restart => self.restart().await,
            Effect::RestartLeaders => self.restart_leaders().await,
            Effect::Members(spare) => self.members(spare).await,
            Effect::Transfer => self.transfer().await,
            Effect::KillAndStart => self.kill_and_start().await,
            Effect::CutPower => self.cut_power().await,
            Effect::Wipe => self.wipe().await,
            Effect::Hold { stall, seed } => {
                hold::run(&self.world, &self.span, self.hosts(), *stall, *seed).await
            }
            Effect::Limit(kbit) => self.limit(*kbit).await,
            Effect::LoseLarge => {
                replication::lose_large_packets(&self.world, self.id, &self.span, self.node()?)
                    .await
            }
            Effect::FallBehind => {
                replication::slow_follower(&self.world, &self.span, self.node()?).await
            }
            Effect::Links { filter, down } => self.filter(filter, down).await,
            Effect::Lookups { lookups, down_for } => self.lookups(*lookups, *down_for).await,
            Effect::Starve { restarted } => {
                cpu::starve(&self.world, self.id, &self.span, self.hosts(), restarted).await
            }
        }
    }

    fn hosts(&self) -> &[MemberId] {
        &self.injection.nodes
    }

    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.world.cluster.on(self.hosts())
    }

    fn node(&self) -> anyhow::Result<&Node> {
        self.nodes().next().context("the fault hits no member")
    }

    async fn disturb(&self, what: Disturbance) -> anyhow::Result<()> {
        self.world.firewall.disturb(self.id, what).await?;
        self.span.pass().await;
        self.world.firewall.heal(self.id).await
    }

    /// A copy that is cut off must not reach the coordinators through the load balancer either.
    async fn cut(&self, ways: &CutSet) -> anyhow::Result<()> {
        let mut filter = Filter { packets: ways.clone(), ..Filter::default() };
        for node in self.nodes().filter(|node| node.is_worker()) {
            filter.balancer.both_ways(Host::Node(node.host), Host::Clients);
        }
        self.disturb(Disturbance::Filter(filter)).await
    }

    async fn filter(&self, filter: &Filter, down: &[MemberId]) -> anyhow::Result<()> {
        self.world.cluster.on(down).for_each(|node| node.hold_down(self.id));
        self.world.kill(down).await?;
        self.disturb(Disturbance::Filter(filter.clone())).await?;
        self.world.cluster.on(down).try_for_each(|node| node.let_up(self.id))
    }

    async fn lookups(&self, lookups: Lookups, down_for: Duration) -> anyhow::Result<()> {
        let names = self.world.names.as_ref().context("the run has no name server")?;
        // A member that the previous fault has just restarted could not know its peers' addresses.
        for node in self.world.cluster.on(self.world.cluster.founders()) {
            self.world.serves(node, SERVE_WITHIN).await;
        }
        names.set(lookups);
        self.span.halt.run_until_cancelled(sleep(KILL_AFTER)).await;
        // The whole duration follows the kill, so that it outlasts the liveness bound.
        let span = Span { until: Instant::now() + self.injection.stays, ..self.span.clone() };
        self.nodes().for_each(|node| node.hold_down(self.id));
        self.world.kill(self.hosts()).await?;
        span.wait(down_for).await;
        self.let_up()?;
        span.pass().await;
        names.set(Lookups::HEALTHY);
        Ok(())
    }

    async fn limit(&self, kbit: u32) -> anyhow::Result<()> {
        for host in self.hosts() {
            bandwidth::limit(*host, kbit).await?;
        }
        self.span.pass().await;
        for host in self.hosts() {
            bandwidth::lift(*host).await?;
        }
        Ok(())
    }

    async fn delay(&self, by: Duration, jitter: Duration) -> anyhow::Result<()> {
        let starts = self.hosts().iter().map(|host| Delay::start(*host, by, jitter));
        let delays = try_join_all(starts).await?;
        self.span.pass().await;
        try_join_all(delays.into_iter().map(Delay::heal)).await.map(drop)
    }

    async fn kill(&self) -> anyhow::Result<()> {
        self.nodes().for_each(|node| node.hold_down(self.id));
        self.world.kill(self.hosts()).await?;
        self.span.pass().await;
        self.let_up()
    }

    async fn wipe(&self) -> anyhow::Result<()> {
        self.nodes().for_each(|node| node.hold_down(self.id));
        self.world.kill(self.hosts()).await?;
        self.nodes().try_for_each(|node| node.volume.wipe())?;
        self.span.pass().await;
        self.let_up()
    }

    async fn pause(&self) -> anyhow::Result<()> {
        self.nodes().try_for_each(|node| node.pause(self.id))?;
        self.span.pass().await;
        self.nodes().try_for_each(|node| node.resume(self.id))
    }

    async fn kill_and_start(&self) -> anyhow::Result<()> {
        while self.span.goes_on() {
            self.nodes().for_each(|node| node.hold_down(self.id));
            self.world.kill(self.hosts()).await?;
            self.let_up()?;
            self.span.wait(LIVE_FOR).await;
        }
        Ok(())
    }

    async fn step(&self, seconds: i64) -> anyhow::Result<()> {
        self.set_clocks(seconds)?;
        self.span.pass().await;
        self.set_clocks(0)
    }

    async fn strobe(&self, seconds: i64) -> anyhow::Result<()> {
        let mut off = false;
        while self.span.goes_on() {
            off = !off;
            self.set_clocks(if off { seconds } else { 0 })?;
            self.span.wait(STROBE_EVERY).await;
        }
        self.set_clocks(0)
    }

    fn set_clocks(&self, seconds: i64) -> anyhow::Result<()> {
        self.nodes().filter_map(|node| node.wall.as_ref()).try_for_each(|wall| wall.set(seconds))
    }

    /// Keeps the disks full, so a coordinator gains little by releasing its reserve. It may exit, and is
    /// restarted when there is space again.
    async fn fill(&self) -> anyhow::Result<()> {
        self.nodes().for_each(|node| node.may_end(self.id));
        while self.span.goes_on() {
            tokio::task::block_in_place(|| self.nodes().try_for_each(|node| node.volume.fill()))?;
            self.span.wait(REFILL_EVERY).await;
        }
        self.nodes().try_for_each(|node| node.volume.free())?;
        self.await_ends(self.hosts()).await;
        self.nodes().try_for_each(|node| node.must_go_on(self.id))
    }

    /// A coordinator must end when one of its barriers has failed.
    async fn trouble(&self, trouble: Trouble) -> anyhow::Result<()> {
        let mut troubled = Vec::new();
        for node in self.nodes() {
            let Some(pid) = node.pid() else { continue };
            if trouble == Trouble::Fail {
                node.may_end(self.id);
            }
            let log = node.strace_log();
            troubled.push((node, pid, Troubled::attach(pid, trouble, &log).await?));
        }
        self.span.pass().await;
        let mut failed = Vec::new();
        for (node, pid, barriers) in troubled {
            failed.extend(barriers.release().await?.map(|exit| (node, pid, exit)));
        }
        // One that ended may have been started again by another fault.
        let goes_on = |node: &Node, pid| node.pid() == Some(pid);
        self.await_while(|| failed.iter().any(|(node, pid, _)| goes_on(node, *pid))).await;
        for (node, pid, exit) in failed {
            if exit == Exit::Required && goes_on(node, pid) {
                self.world.accuse(node, format!("went on for {END_WITHIN:?} after a failed fsync"));
            }
        }
        self.nodes().try_for_each(|node| node.must_go_on(self.id))
    }

    /// Waits for those that their disk has failed; they may be about to end, or not know of it.
    async fn await_ends(&self, hosts: &[MemberId]) {
        self.await_while(|| self.world.cluster.on(hosts).any(Node::runs)).await;
    }

    async fn await_while(&self, any: impl Fn() -> bool) {
        let until = Instant::now() + END_WITHIN;
        while any() && Instant::now() < until && !self.span.abandon.is_cancelled() {
            sleep(LOOK_EVERY).await;
            self.world.look();
        }
    }

    async fn restart(&self) -> anyhow::Result<()> {
        for node in self.nodes() {
            if self.span.halt.is_cancelled() {
                break;
            }
            self.restart_one(node).await?;
        }
        Ok(())
    }

    async fn restart_leaders(&self) -> anyhow::Result<()> {
        for _ in self.hosts() {
            let Some(leader) = self.world.await_leader(&self.span.halt).await else { break };
            self.restart_one(self.world.cluster.node(leader)?).await?;
        }
        Ok(())
    }

    async fn restart_one(&self, node: &Node) -> anyhow::Result<()> {
        node.hold_down(self.id);
        // A worker that is slow to stop is killed, as its service manager would do.
        if !node.stop().await? && !node.is_worker() {
            self.world.accuse(node, format!("did not stop within {STOP_WITHIN:?} when asked to"));
        }
        node.let_up(self.id)?;
        if !node.is_worker() {
            self.world.serves(node, SERVE_WITHIN).await;
        }
        Ok(())
    }

    async fn members(&self, spare: &[MemberId]) -> anyhow::Result<()> {
        let founders = self.world.cluster.founders().iter().copied();
        let before: BTreeSet<MemberId> = founders.collect();
        let gone: BTreeSet<MemberId> = self.hosts().iter().copied().collect();
        let changed = before.difference(&gone).chain(spare).copied().collect();
        self.world.reach(&changed, self.id, &self.span).await?;
        self.span.pass().await;
        self.world.reach(&before, self.id, &self.span).await
    }

    async fn transfer(&self) -> anyhow::Result<()> {
        for node in self.hosts().iter().cycle() {
            if !self.span.goes_on() {
                break;
            }
            let leader = self.world.monitor.leader();
            if leader == Some(*node) {
                tokio::task::yield_now().await;
                continue;
            }
            let target = self.world.cluster.node(*node)?.member();
            // Refused while others are elected: then the next one is asked for.
            let asked = ask(leader.unwrap_or(*node), Ask::Transfer(target)).await;
            drop(asked);
            self.span.wait(TRANSFER_EVERY).await;
        }
        Ok(())
    }

    async fn cut_power(&self) -> anyhow::Result<()> {
        for node in self.nodes() {
            node.hold_down(self.id);
            node.may_end(self.id);
        }
        let volumes: Vec<&Volume> = self.nodes().map(|node| &node.volume).collect();
        volume::cut_power(&volumes).await?;
        self.world.kill(self.hosts()).await?;
        self.span.pass().await;
        for node in self.nodes() {
            node.volume.power_up().await?;
            node.must_go_on(self.id)?;
        }
        self.let_up()
    }

    fn let_up(&self) -> anyhow::Result<()> {
        self.nodes().try_for_each(|node| node.let_up(self.id))
    }
}
