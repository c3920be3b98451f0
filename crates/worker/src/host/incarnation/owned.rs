//! Carries out the lifecycle's directives, and reports whether the partitions' processes have started.
//!
//! ```text
//! Load: start the processes -> Quiesce: drain and stop them. Their state is in the store already
//! ```

use std::collections::BTreeSet;

use quorate_client::{
    OwnedPartition,
    internal::{Directive, Holder, Step, release_by},
};
use quorate_core::PartitionId;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{Drained, Incarnation, Owned};
use crate::{
    directory::Feed,
    flow::{ProcessId, ProcessName},
    host::{WorkerEvent, drain::drain, running::Running},
};

impl Incarnation {
    /// Carries out all directives that the holder has.
    pub(super) async fn obey(
        &mut self,
        holder: &mut Holder,
        emit: &mut (impl FnMut(WorkerEvent) + Send),
    ) {
        let mut ended = Vec::new();
        while let Some(directive) = holder.directive() {
            // A dataflow worker does not warm up, stand by or suspend.
            let Directive::Own(partition, epoch, step) = directive else { continue };
            let is_revoked = release_by(&partition).is_some();
            match step {
                Step::Interrupt | Step::Quiesce if is_revoked => {
                    self.give_up(partition, holder, emit).await
                }
                // Its processes have the rest of the grace period.
                Step::Save { .. } if is_revoked && self.endings.has(partition.id()) => {}
                Step::Load | Step::Resume => {
                    self.run_partition(partition, step == Step::Load, emit).await
                }
                Step::Interrupt | Step::Quiesce => self.prepare_move(partition),
                Step::Save { .. } | Step::GiveUp | Step::Discard(_) | Step::Overdue(_) => {
                    self.owned.remove(partition.id());
                    ended.push((partition.id().clone(), epoch));
                }
            }
        }

        // All at once, since their processes may belong to other partitions now.
        if holder.session().is_none() {
            self.stop_all(emit).await;
        }
        for network in ended.iter().map(|(id, _)| &id.network).collect::<BTreeSet<_>>() {
            self.sync(network, emit).await;
        }
        for (id, epoch) in ended {
            holder.lifecycle.stopped(&id, epoch, Instant::now());
        }
    }

    /// Stops the processes of a drained partition, and releases it.
    pub(super) async fn release(
        &mut self,
        (id, epoch): Drained,
        holder: &mut Holder,
        emit: &mut (impl FnMut(WorkerEvent) + Send),
    ) {
        if self
            .owned
            .get(&id)
            .is_some_and(|it| it.partition.epoch() == epoch && it.move_task.is_some())
        {
            self.owned.remove(&id);
            self.sync(&id.network, emit).await;
            holder.lifecycle.stopped(&id, epoch, Instant::now());
        }
    }

    /// Reports the partitions whose processes have loaded their state.
    pub(super) fn report_loaded(&mut self, holder: &mut Holder) {
        let loaded =
            self.owned.values().filter(|it| it.is_loading && self.is_loaded(&it.partition));
        for partition in loaded.map(|it| it.partition.clone()).collect::<Vec<_>>() {
            self.owned.entry(partition.id().clone()).and_modify(|it| it.is_loading = false);
            holder.lifecycle.loaded(partition.id(), partition.epoch(), Instant::now());
        }
    }

    /// Gives back the partitions with a process that cannot start.
    pub(super) fn report_failed(&mut self, holder: &mut Holder) {
        for (name, running) in &self.running {
            if running.startup.has_started() {
                self.unproven.remove(name);
            } else if let Some(failure) = running.startup.failure() {
                self.unproven.insert(name.clone());
                let partition = running.follow_partition().borrow().clone();
                let error = format!("process {} cannot start: {failure}", name.process);
                holder.lifecycle.give_back(
                    partition.id(),
                    partition.epoch(),
                    &error,
                    Instant::now(),
                );
            }
        }
    }

    /// A process that waits for its pool counts as loaded: no other worker would do better. One that has failed to start here before
    /// must handle a message first, unless there is none.
    fn is_loaded(&self, partition: &OwnedPartition) -> bool {
        partition.processes().iter().all(|it| {
            let name =
                ProcessName { network: partition.id().network.clone(), process: it.id.clone() };
            match self.running.get(&name) {
                Some(it) if self.unproven.contains(&name) => {
                    it.startup.has_started() || self.is_idle(it)
                }
                Some(it) => it.startup.is_loaded(),
                None => self.waiting.contains(partition.id()),
            }
        })
    }

    fn is_idle(&self, running: &Running) -> bool {
        running.has_run_quietly()
            && self.surroundings.flow.with(|flow| flow.has_no_input(running.id))
    }

    async fn run_partition(
        &mut self,
        partition: OwnedPartition,
        is_loading: bool,
        emit: &mut (impl FnMut(WorkerEvent) + Send),
    ) {
        let id = partition.id().clone();
        Feed::of_network(&id.network).into_iter().for_each(|feed| self.watch(feed));
        let before =
            self.owned.insert(id.clone(), Owned { partition, is_loading, move_task: None });
        if let Some(task) = before.and_then(|before| before.move_task) {
            // The drain must not close inlets after they were reopened.
            task.abort();
            let _ = task.await;
            self.cancel_move(&id).await;
        }
        self.sync(&id.network, emit).await;
    }

    /// Starts to drain a partition that will move to another worker, or was removed from its network.
    fn prepare_move(&mut self, partition: OwnedPartition) {
        let id = partition.id().clone();
        self.set_leaving(&id, true);
        let drain = self.drain(self.running.values().filter(|it| it.partition() == id).collect());
        let (drained, sender) = ((id.clone(), partition.epoch()), self.drained.0.clone());
        let task = tokio::spawn(async move {
            drain.await;
            // Fails only if the worker has stopped.
            let _ = sender.send(drained).await;
        });
        let move_task = Some(AbortOnDropHandle::new(task));
        self.owned.insert(id, Owned { partition, is_loading: false, move_task });
    }

    pub(super) fn drain(&self, running: Vec<&Running>) -> impl Future<Output = ()> + use<> {
        drain(&running, self.surroundings.flow.clone(), self.limits.move_max)
    }

    fn set_leaving(&mut self, id: &PartitionId, is_leaving: bool) {
        for running in self.running.values_mut().filter(|it| it.partition() == *id) {
            running.is_leaving = is_leaving;
        }
    }

    /// Cancels the move of a partition.
    async fn cancel_move(&mut self, id: &PartitionId) {
        self.set_leaving(id, false);
        let of_it = self.running.iter().filter(|(_, it)| it.partition() == *id);
        let (sources, others): (Vec<_>, Vec<_>) = of_it.partition(|(_, it)| it.is_source);
        others.iter().for_each(|(_, it)| it.pause.set(false));
        let others: Vec<ProcessId> = others.into_iter().map(|(_, it)| it.id).collect();
        let sources: Vec<ProcessName> = sources.into_iter().map(|(name, _)| name.clone()).collect();
        self.surroundings.flow.with(|flow| flow.cancel_move(&others));
        // The sources have stopped reading. They restart from their stored offsets.
        self.stop(sources, &mut |_| {}).await;
    }
}
