//! What all faults of a run work with, and how one of them passes its time.
//!
//! Owns nothing that is not also used by others. Must not know single faults.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use anyhow::Context;
use quorate_client::Client;
use quorate_core::MemberId;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::members::Roll;
use crate::{
    check::coverage::Tracker,
    cluster::{Cluster, monitor::Monitor, node::Node, roster},
    history::{CrashEvent, FaultId, Observation, What, record::Recorder},
    net::{dns::NameServer, nft::Firewall},
    workload::probe::Probes,
};

/// How often a condition is looked at again.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(100);

/// How long to wait for a leader.
const LEADER_WITHIN: Duration = Duration::from_secs(5);

/// What all faults of a run work with.
pub(crate) struct World {
    /// The processes.
    pub(crate) cluster: Cluster,
    /// The network.
    pub(crate) firewall: Firewall,
    /// The name server, in runs with the class `dns`.
    pub(super) names: Option<NameServer>,
    /// Who leads.
    pub(crate) monitor: Monitor,
    /// Where it is told.
    pub(crate) recorder: Recorder,
    /// Sends operations at moments that a fault chooses.
    pub(crate) probes: Arc<Probes>,
    /// Who is a member, and on which host.
    pub(super) roll: Roll,
    /// Moves the shards of the user's program, if one is tested.
    pub(super) client: Option<Client>,
    tracker: Mutex<Tracker>,
    faults: AtomicU32,
}

/// The time that a fault has.
#[derive(Debug, Clone)]
pub(super) struct Span {
    /// Until then it stays.
    pub(super) until: Instant,
    /// Or until all faults must end.
    pub(super) halt: CancellationToken,
    /// Nothing counts any more: what takes long is given up.
    pub(super) abandon: CancellationToken,
}

impl World {
    /// Everything that is needed, with the cluster as it was founded.
    pub(crate) fn new(
        cluster: Cluster,
        firewall: Firewall,
        names: Option<NameServer>,
        monitor: Monitor,
        recorder: Recorder,
        probes: Arc<Probes>,
        client: Option<Client>,
    ) -> Self {
        let roll = Roll::founded(cluster.founders());
        Self {
            cluster,
            firewall,
            names,
            monitor,
            recorder,
            probes,
            roll,
            client,
            tracker: Mutex::default(),
            faults: AtomicU32::new(0),
        }
    }

    /// Looks at the owners and the work as of now.
    pub(crate) fn tracked<T>(&self, look: impl FnOnce(&Tracker) -> T) -> T {
        let mut tracker = self.tracker.lock().unwrap_or_else(PoisonError::into_inner);
        self.recorder.with_lines(|lines| tracker.update(lines));
        look(&tracker)
    }

    /// Waits at most this long for a condition, and returns whether it holds.
    pub(crate) async fn until(&self, within: Duration, holds: impl Fn(&Tracker) -> bool) -> bool {
        let until = Instant::now() + within;
        while !self.tracked(&holds) {
            if Instant::now() >= until {
                return false;
            }
            sleep(LOOK_EVERY).await;
        }
        true
    }

    /// Waits until work succeeds, or has been missing for so long that it counts as stopped.
    pub(crate) async fn observe(&self, observation: Observation) {
        let waited = |it: &Tracker| it.waited(observation, self.recorder.now());
        while self.tracked(|it| it.awaits_work(observation) && waited(it) < it.patience()) {
            sleep(2 * LOOK_EVERY).await;
            self.look();
        }
        self.recorder.add(What::Observed(observation));
    }

    /// The id of a new fault.
    pub(super) fn next_fault(&self) -> FaultId {
        FaultId(self.faults.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Notes processes that ended by themselves; tells whether one did that must not.
    pub(crate) fn look(&self) -> bool {
        let ends = self.cluster.ends();
        let crashed = ends.iter().any(|end| matches!(end, What::Crash(_)));
        for end in ends {
            self.recorder.add(end);
        }
        crashed
    }

    /// Tells that a coordinator did what it must not do.
    pub(super) fn accuse(&self, node: &Node, detail: impl Into<String>) {
        self.recorder.add(What::Crash(CrashEvent { node: node.host, detail: detail.into() }));
    }

    /// Kills coordinators, all at once, and reaps them.
    pub(super) async fn kill(&self, hosts: &[MemberId]) -> anyhow::Result<()> {
        let struck: Result<Vec<_>, _> = self.cluster.on(hosts).map(Node::strike).collect();
        for mut child in struck?.into_iter().flatten() {
            child.wait().await.context("reap a coordinator")?;
        }
        Ok(())
    }

    /// Waits for a leader. None: there is none in time, or `halt` came first.
    pub(super) async fn await_leader(&self, halt: &CancellationToken) -> Option<MemberId> {
        let until = Instant::now() + LEADER_WITHIN;
        while Instant::now() < until && !halt.is_cancelled() {
            if let Some(leader) = self.monitor.leader() {
                return Some(leader);
            }
            sleep(LOOK_EVERY).await;
        }
        None
    }

    /// Waits until each copy has been ready, as a deploy would. False: it was halted first.
    pub(crate) async fn all_ready(&self, halt: &CancellationToken) -> bool {
        let complete = async {
            for host in self.cluster.founders() {
                while !roster::is_ready(*host).await {
                    sleep(LOOK_EVERY).await;
                }
            }
        };
        halt.run_until_cancelled(complete).await.is_some()
    }

    /// Waits at most this long until a coordinator is ready.
    pub(super) async fn serves(&self, node: &Node, within: Duration) {
        let reached = async {
            while !roster::is_ready(node.host).await {
                sleep(LOOK_EVERY).await;
            }
        };
        // One that does not is found by the checks, not here.
        let served = timeout(within, reached).await;
        drop(served);
    }
}

impl Span {
    /// Whether there is time left.
    pub(super) fn goes_on(&self) -> bool {
        Instant::now() < self.until && !self.halt.is_cancelled()
    }

    /// Lets the time pass.
    pub(super) async fn pass(&self) {
        self.pass_until(self.until).await;
    }

    /// Lets some of the time pass.
    pub(super) async fn wait(&self, time: Duration) {
        self.pass_until(self.until.min(Instant::now() + time)).await;
    }

    async fn pass_until(&self, time: Instant) {
        tokio::select! {
            () = sleep_until(time) => {}
            () = self.halt.cancelled() => {}
        }
    }
}
