//! Register writes and linearizable reads through each member, alongside any workload.
//!
//! Periodic probes are the evidence of the liveness check. Faults also send single probes at
//! moments that they choose. All are checked like other register operations, but do not count
//! towards a run's minimum.

use std::{sync::Arc, time::Duration};

use quorate_core::MemberId;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    bench::{Actor, Bench, Habit},
    client::{Api, Client, Effect, Reads},
    register::{Group, Registers},
};
use crate::history::{Call, Process, Step};

/// The mean interval between writes through one member, and between reads.
const PERIOD: Duration = Duration::from_secs(1);

/// Independent of `--op-timeout-ms`, so that several attempts fit into the liveness bound.
const TIMEOUT: Duration = Duration::from_secs(2);

/// For coordinators that are short of CPU.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends probes. All of them use the same register at a time.
pub(crate) struct Probes {
    bench: Arc<Bench>,
    group: Arc<Group>,
}

impl Probes {
    /// Sends nothing until asked to.
    pub(crate) fn new(bench: Arc<Bench>, registers: &Arc<Registers>) -> Arc<Self> {
        Arc::new(Self { bench, group: registers.group() })
    }

    /// Starts the periodic probes, which run until `stop`.
    pub(crate) fn start(self: &Arc<Self>, clients: &mut JoinSet<()>, stop: &CancellationToken) {
        for node in &self.bench.nodes {
            for effect in [Effect::Write, Effect::None] {
                clients.spawn(self.clone().repeat(*node, effect, stop.clone()));
            }
        }
    }

    /// Sends one write or read through a member, on a new connection.
    pub(crate) async fn send(self: Arc<Self>, node: MemberId, effect: Effect) {
        self.call(&mut Client::impatient(node, TIMEOUT), self.bench.fresh_process(), effect).await;
    }

    /// Writes through a member until one write succeeds, on one connection. False: `until` came first.
    pub(crate) async fn write_until(&self, node: MemberId, until: Instant) -> bool {
        let mut client = Client::new(node, Reads::Linearizable, PATIENT_TIMEOUT);
        while Instant::now() < until {
            let step = self.call(&mut client, self.bench.fresh_process(), Effect::Write).await;
            if matches!(step, Step::Ok { .. }) {
                return true;
            }
            sleep(PERIOD).await;
        }
        false
    }

    /// Suspends or resumes the workload's clients and the periodic probes.
    pub(crate) fn suspend_load(&self, is_suspended: bool) {
        self.bench.is_suspended.send_replace(is_suspended);
    }

    async fn repeat(self: Arc<Self>, node: MemberId, effect: Effect, stop: CancellationToken) {
        let seed = 2 * node.get() + u64::from(effect == Effect::Write);
        let (reads, api) = (Reads::Linearizable, Api::Native);
        let habit = Habit { node, seed, period: PERIOD, reads, answer_within: TIMEOUT, api };
        let mut actor = Actor::new(&self.bench, &habit, Some(node));
        let mut client = Client::impatient(node, TIMEOUT);
        while !stop.is_cancelled() {
            let step = self.call(&mut client, actor.process, effect).await;
            actor.rest(&self.bench, step.stage(), &stop).await;
        }
    }

    async fn call(&self, client: &mut Client, process: Process, effect: Effect) -> Step {
        let call = match effect {
            Effect::Write => Call::Write { value: self.bench.fresh_value() },
            Effect::None => Call::Read,
        };
        self.group.probe(client, process, call).await
    }
}
