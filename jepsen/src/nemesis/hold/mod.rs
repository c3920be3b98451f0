//! Holds peer connections across elections, round after round, without losing a byte.
//!
//! Each round targets the current leader and sends probes around the hold: writes that are in flight
//! when it begins, a write under the new leader, and reads just before the release.

mod plan;

use std::{collections::BTreeMap, time::Duration};

use anyhow::Context;
use futures::future::try_join_all;
use quorate_core::MemberId;
use rand::{SeedableRng, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout_at},
};

use super::{
    fault::Stall,
    world::{Span, World},
};
use crate::{cluster::roster, net::delay::Delay, workload::client::Effect};
use plan::{Action, Round, Timeline};

/// Lets operations finish before a round, and the monitor learn who leads.
const SETTLE_FOR: Duration = Duration::from_millis(300);

/// Short, because a new leader's first write and the release must fit into one stream timeout.
const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// An active `hold` fault.
struct Holder<'a> {
    world: &'a World,
    /// The outgoing packets of each host.
    queues: BTreeMap<MemberId, Delay>,
    probes: JoinSet<()>,
}

/// Runs rounds until the span ends. A round that has begun is completed.
pub(super) async fn run(
    world: &World,
    span: &Span,
    nodes: &[MemberId],
    stall: Stall,
    seed: u64,
) -> anyhow::Result<()> {
    let began = Instant::now();
    let queues = nodes.iter().map(|node| Delay::start(*node, Duration::ZERO, Duration::ZERO));
    let queues = nodes.iter().copied().zip(try_join_all(queues).await?).collect();
    let mut holder = Holder { world, queues, probes: JoinSet::new() };
    // Starting the queues takes seconds on a busy machine, which must not come out of the rounds.
    let span = Span { until: span.until + began.elapsed(), ..span.clone() };
    let done = holder.rounds(&span, nodes, stall, seed).await;
    world.probes.suspend_load(false);
    for queue in holder.queues.into_values() {
        queue.heal().await?;
    }
    done
}

impl Holder<'_> {
    async fn rounds(
        &mut self,
        span: &Span,
        nodes: &[MemberId],
        stall: Stall,
        seed: u64,
    ) -> anyhow::Result<()> {
        let (mut rng, mut is_first) = (StdRng::seed_from_u64(seed), true);
        while span.goes_on() {
            let leader = self.world.await_leader(&span.halt).await;
            let Some(leader) = leader.filter(|leader| nodes.contains(leader)) else { break };
            let round = plan::draw(stall, nodes, leader, is_first, &mut rng);
            is_first = false;
            let witness = *nodes.iter().find(|node| **node != leader).context("a follower")?;
            self.round(&round, leader, witness).await?;
            span.wait(SETTLE_FOR).await;
        }
        Ok(())
    }

    async fn round(
        &mut self,
        round: &Round,
        leader: MemberId,
        witness: MemberId,
    ) -> anyhow::Result<()> {
        self.world.probes.suspend_load(round.is_light);
        sleep(SETTLE_FOR).await;
        self.play(&round.onset).await?;
        let until = Instant::now() + round.length;
        let member = self.world.cluster.node(leader)?.member();
        if timeout_at(until, replaced(member, witness)).await.is_ok() {
            let write = self.world.probes.clone().send(witness, Effect::Write);
            let (done, written) = tokio::sync::oneshot::channel::<()>();
            // A task of its own, so that the history has its outcome even if the hold ends first.
            self.probes.spawn(async move {
                write.await;
                drop(done);
            });
            drop(timeout_at(until, written).await);
        }
        if !round.ends_on_election {
            sleep_until(until).await;
        }
        self.play(&round.release).await?;
        self.world.probes.suspend_load(false);
        while let Some(joined) = self.probes.join_next().await {
            joined.context("a probe")?;
        }
        Ok(())
    }

    async fn play(&mut self, timeline: &Timeline) -> anyhow::Result<()> {
        let start = Instant::now();
        for (offset, action) in timeline {
            sleep_until(start + *offset).await;
            match *action {
                Action::Hold(flow) => self.queue(flow.from)?.hold(flow).await?,
                Action::Release(flow, spread) => {
                    self.queue(flow.from)?.release(flow, spread).await?;
                }
                Action::Write(node) => self.probe(node, Effect::Write),
                Action::Read(node) => self.probe(node, Effect::None),
            }
        }
        Ok(())
    }

    fn probe(&mut self, node: MemberId, effect: Effect) {
        self.probes.spawn(self.world.probes.clone().send(node, effect));
    }

    fn queue(&mut self, host: MemberId) -> anyhow::Result<&mut Delay> {
        self.queues.get_mut(&host).with_context(|| format!("no packet queue on host {host}"))
    }
}

/// Returns once the member on the host `witness` knows a leader other than `leader`.
async fn replaced(leader: MemberId, witness: MemberId) {
    let is_other = |id: u64| id != 0 && id != leader.get();
    while !roster::status(witness).await.is_some_and(|status| is_other(status.leader_id)) {
        sleep(ELECTION_POLL_INTERVAL).await;
    }
}
