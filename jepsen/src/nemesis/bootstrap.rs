//! Faults against the founding of a cluster from seeds: while the copies first start, and when a
//! majority of the seeds has lost its data.

use std::time::Duration;

use anyhow::{Context, bail};
use quorate_core::{ClusterId, MemberId};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    Ended, Nemesis,
    drive::Fault,
    fault::{FaultClass, FaultKind, Shape, Target},
    schedule::{Effect, Injection},
    topology,
    world::{LOOK_EVERY, Span},
};
use crate::{
    cluster::{node::Node, roster},
    history::{
        What,
        shards::{SEEDS, Stranded},
    },
    net::{CutSet, Host, nft::Disturbance},
};

/// Founding takes a few hundred milliseconds from the first accepted plan.
const PLAN_POLL_INTERVAL: Duration = Duration::from_millis(5);
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Several times as long as founding takes.
const STRANDED_FOR: Duration = Duration::from_secs(3);

/// Faults that begin together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Round {
    /// Whether it waits until a seed has accepted a founding plan.
    awaits_plan: bool,
    delay: Duration,
    faults: Vec<Injection>,
}

/// A partition from the start, faults as the seeds found the cluster, and more soon afterwards. All
/// wipes hit the same seed, so a majority keeps its data.
pub(crate) fn plan(seed: u64, classes: &[FaultClass]) -> Vec<Round> {
    let rng = &mut StdRng::seed_from_u64(seed);
    let seeds: Vec<MemberId> = (1..).map(MemberId).take(SEEDS).collect();
    let wiped = seeds[rng.random_range(0..SEEDS)];
    let mut rounds = Vec::new();
    let last = classes.iter().rfind(|class| FaultClass::OF_SERVICE.contains(class));
    if classes.contains(&FaultClass::Partition) {
        let faults = Vec::from_iter(injection(FaultClass::Partition, &seeds, wiped, rng));
        rounds.push(Round { awaits_plan: false, delay: Duration::ZERO, faults });
    }
    for (awaits_plan, delay_ms_max) in [(true, 300), (false, 1_500)] {
        let mut faults = Vec::new();
        for class in classes {
            if last == Some(class) || rng.random_bool(0.6) {
                faults.extend(injection(*class, &seeds, wiped, rng));
            }
        }
        let delay = Duration::from_millis(rng.random_range(0..delay_ms_max));
        rounds.push(Round { awaits_plan, delay, faults });
    }
    rounds
}

fn injection(
    class: FaultClass,
    seeds: &[MemberId],
    wiped: MemberId,
    rng: &mut StdRng,
) -> Option<Injection> {
    const SHAPES: [Shape; 3] = [Shape::Isolated, Shape::OneWay, Shape::Bridge];
    // Not the wiped one: its process must have ended before its files are deleted.
    let others: Vec<MemberId> = seeds.iter().copied().filter(|seed| *seed != wiped).collect();
    let other = others[rng.random_range(0..others.len())];
    let (kind, effect, node) = match class {
        FaultClass::Kill => (FaultKind::Kill(Target::One), Effect::Kill, other),
        FaultClass::Pause => (FaultKind::Pause(Target::One), Effect::Pause, other),
        FaultClass::Wipe => (FaultKind::Wipe(Target::One), Effect::Wipe, wiped),
        FaultClass::Partition => {
            let shape = SHAPES[rng.random_range(0..SHAPES.len())];
            let (cuts, detail) = topology::cut(shape, seeds, None, rng);
            let (kind, nodes) = (FaultKind::Partition(shape), cuts.nodes());
            let stays = Duration::from_millis(rng.random_range(2_000..3_000));
            return Some(Injection {
                kind,
                detail,
                nodes,
                effect: Effect::Cut(cuts),
                stays,
                aim: None,
            });
        }
        _ => return None,
    };
    let stays = Duration::from_millis(rng.random_range(0..1_500));
    Some(Injection {
        kind,
        detail: topology::names(&[node]),
        nodes: vec![node],
        effect,
        stays,
        aim: None,
    })
}

impl Nemesis {
    /// Makes and heals the faults of each round. None: the run continues.
    pub(crate) async fn bootstrap(
        &self,
        rounds: Vec<Round>,
        stop: &CancellationToken,
    ) -> anyhow::Result<Option<Ended>> {
        let (cluster, until) = (&self.world.cluster, Instant::now() + START_TIMEOUT);
        for Round { awaits_plan, delay, faults } in rounds {
            while awaits_plan && !cluster.on(cluster.founders()).any(Node::has_founding_plan) {
                match self.wait(Instant::now() + PLAN_POLL_INTERVAL, until, stop).await {
                    Some(Ended::InTime) => {
                        bail!("no seed accepted a founding plan\n{}", cluster.last_words())
                    }
                    Some(ended) => return Ok(Some(ended)),
                    None => {}
                }
            }
            sleep(delay).await;
            let mut tasks = JoinSet::new();
            for injection in faults {
                let until = Instant::now() + injection.stays;
                let span = Span { until, halt: stop.clone(), abandon: stop.clone() };
                let (id, world) = (self.world.next_fault(), self.world.clone());
                tasks.spawn(Fault { id, injection, world, span, bootstrap: true }.run());
            }
            let healed: anyhow::Result<()> = tasks.join_all().await.into_iter().collect();
            healed.context("a fault during bootstrap")?;
            self.world.recorder.add(What::Heal);
        }
        Ok(None)
    }

    /// Wipes all seeds but one, cuts them off, and records whether they found a cluster. The cluster
    /// cannot recover from this, so all copies are killed afterwards.
    pub(crate) async fn strand_seeds(&self, stop: &CancellationToken) -> anyhow::Result<()> {
        let world = &self.world;
        world.monitor.stop();
        let hosts = world.cluster.founders();
        let (wiped, others) = hosts.split_at(SEEDS - 1);
        let mut cuts = CutSet::default();
        for (one, other) in wiped.iter().flat_map(|one| others.iter().map(move |it| (one, it))) {
            cuts.both_ways(Host::Node(*one), Host::Node(*other));
        }
        world.firewall.disturb(world.next_fault(), Disturbance::Cut(cuts)).await?;
        world.kill(wiped).await?;
        world.cluster.on(wiped).try_for_each(|node| node.volume.wipe())?;
        world.cluster.start_missing()?;
        let until = Instant::now() + START_TIMEOUT;
        for node in wiped {
            while roster::status(*node).await.is_none()
                && self.wait(Instant::now() + LOOK_EVERY, until, stop).await.is_none()
            {}
        }
        sleep(STRANDED_FOR).await;
        for node in wiped {
            let Some(status) = roster::status(*node).await else { continue };
            let cluster =
                status.header.map(|it| it.cluster_id).filter(|id| *id != 0).map(ClusterId);
            let stranded = Stranded { node: *node, cluster, waits_for: status.waits_for };
            world.recorder.add(What::Stranded(stranded));
        }
        world.look();
        world.kill(hosts).await
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn one_seed_is_wiped_during_founding_and_nothing_else_stops_it() {
        for seed in 0..50 {
            let rounds = plan(seed, &FaultClass::OF_SERVICE);
            assert!(matches!(rounds[0].faults[0].effect, Effect::Cut(_)));
            assert!(rounds[1].awaits_plan);
            assert!(rounds[1].faults.iter().any(|fault| fault.effect == Effect::Wipe));
            let hit = |effect: Effect| -> BTreeSet<MemberId> {
                let faults = rounds.iter().flat_map(|round| &round.faults);
                faults.filter(|it| it.effect == effect).flat_map(Injection::hosts).collect()
            };
            assert_eq!(hit(Effect::Wipe).len(), 1);
            assert!(hit(Effect::Wipe).is_disjoint(&hit(Effect::Kill)));
        }
        assert!(plan(1, &[]).iter().all(|round| round.faults.is_empty()));
    }
}
