//! Carries out the lifecycle's directives for a host in this process.
//!
//! ```text
//! Load: `load`, then route here -> Quiesce: requests and tasks finish -> Save: `save`, or `Leaving` is dropped
//! ```
//!
//! Invariant: a shard is no longer owned when its loss is reported.

use std::collections::BTreeMap;

use futures::{
    FutureExt as _, StreamExt as _,
    future::{AbortHandle, Abortable, BoxFuture, abortable, join_all, try_join_all},
    stream::FuturesUnordered,
};
use quorate_client::{
    Client, IncomingPartition, OwnedPartition,
    internal::{Directive, Holder, Lifecycle, Step, following, incoming_counts, shard_counts},
};
use quorate_core::{Epoch, PartitionId};
use quorate_platform::task;
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::{
    sync::DropGuard,
    task::{AbortOnDropHandle, TaskTracker},
};

use super::{
    Shard, Standby, WarmUp, definition::numbers, owner::Owner, shard::AnyState, standby::Keys,
};

/// How a piece of the host's work has ended.
enum Outcome {
    Loaded(Result<Vec<Option<AnyState>>, String>),
    Quiesced,
    /// With the reason why the state is lost all the same, if it is.
    Saved(Result<Option<&'static str>, String>),
    Discarded,
    Prepared(Result<Vec<Option<AnyState>>, String>),
    /// A move did not happen, although this copy was ready.
    Abandoned,
    /// A standby has caught up, or fallen behind.
    Readiness(bool),
}

/// Finished work, for [`Hosting::finish`].
pub(super) struct Done(PartitionId, Outcome);

/// The shards of one copy, and the work in progress for them.
pub(super) struct Hosting<'a> {
    owner: &'a Owner,
    client: Client,
    owned: BTreeMap<PartitionId, Owned<'a>>,
    incoming: BTreeMap<PartitionId, Incoming>,
    followed: BTreeMap<PartitionId, Followed>,
    work: FuturesUnordered<Abortable<BoxFuture<'a, Done>>>,
    /// Shards whose ends are reported once the holder has released them.
    ended: Vec<Owned<'a>>,
}

struct Owned<'a> {
    epoch: Epoch,
    shards: Vec<Shard>,
    /// Empty until all are loaded.
    serving: Vec<Serving<'a>>,
    work: Option<Work>,
}

struct Incoming {
    preloaded: Vec<Option<AnyState>>,
    /// Tells the host's warm-ups of the grant. Dropping it cancels them.
    granted: watch::Sender<bool>,
    _work: Work,
}

/// A partition that this copy is a standby of.
struct Followed {
    standby: Standby,
    state: oneshot::Receiver<AnyState>,
    _ends: DropGuard,
    /// The host's `follow`, and the wait for a change of its readiness.
    work: [Work; 2],
}

impl Followed {
    /// Returns the state after a promotion. A standby that is not ready is cancelled, since `load` must not build on half a state.
    async fn promote(mut self, owner: &Owner) -> Option<AnyState> {
        (*self.standby.is_ready.borrow()).then_some(())?;
        self.standby.ended.cancel();
        let returned = timeout(owner.handoff_timeout, &mut self.state).await;
        if returned.is_err() {
            let (set, shard) = (&owner.definition.name, self.standby.number());
            tracing::warn!(%set, shard, "`follow` did not return after its standby was promoted; loading without its state");
        }
        returned.ok()?.ok()
    }
}

/// Dropping it cancels the work.
struct Work(AbortHandle);

impl Drop for Work {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<'a> Hosting<'a> {
    /// `client` makes the host's fenced writes.
    pub(super) fn new(owner: &'a Owner, client: Client) -> Self {
        let (owned, incoming, followed, work, ended) = Default::default();
        Self { owner, client, owned, incoming, followed, work, ended }
    }

    /// Carries out all directives that the holder has.
    pub(super) fn obey(&mut self, holder: &mut Holder) {
        while let Some(directive) = holder.directive() {
            match directive {
                Directive::Prepare(it) => match following(&it) {
                    Some(following) => self.follow(&it, following.owner.clone()),
                    None => self.prepare(&it),
                },
                Directive::Cancel(it) => {
                    drop((self.incoming.remove(it.id()), self.followed.remove(it.id())))
                }
                Directive::Own(it, epoch, step) => {
                    self.step(&mut holder.lifecycle, (it, epoch), step)
                }
            }
        }
        holder.notify();
        self.ended.clear();
    }

    /// Waits until some work has ended. Cancel safe.
    pub(super) async fn done(&mut self) -> Done {
        loop {
            match self.work.next().await {
                Some(Ok(done)) => return done,
                Some(Err(_)) => {}
                None => std::future::pending().await,
            }
        }
    }

    /// Answers the directive that the work was for.
    pub(super) fn finish(&mut self, lifecycle: &mut Lifecycle, Done(id, outcome): Done) {
        let (now, owner) = (Instant::now(), self.owner);
        match (outcome, self.owned.get_mut(&id)) {
            (Outcome::Prepared(Ok(preloaded)), _) => {
                let work = self.start(&id, sleep(owner.move_max()).map(|()| Outcome::Abandoned));
                self.incoming
                    .entry(id.clone())
                    .and_modify(|it| (it.preloaded, it._work) = (preloaded, work));
                lifecycle.prepared(&id, now);
            }
            (Outcome::Prepared(Err(error)), _) => lifecycle.preload_failed(&id, &error, now),
            (Outcome::Abandoned, _) => drop(self.incoming.remove(&id)),
            (Outcome::Readiness(is_ready), _) => {
                let Some(mut followed) = self.followed.remove(&id) else { return };
                match is_ready {
                    true => lifecycle.prepared(&id, now),
                    false => lifecycle.fell_behind(&id),
                }
                followed.work[1] = self.await_readiness(&id, &followed.standby, !is_ready);
                self.followed.insert(id, followed);
            }
            (_, None) => {}
            (Outcome::Loaded(Ok(states)), Some(owned)) => {
                let serve = |(shard, state)| Serving::begin(owner, shard, state);
                owned.serving = owned.shards.iter().cloned().zip(states).map(serve).collect();
                lifecycle.loaded(&id, owned.epoch, now);
            }
            (Outcome::Loaded(Err(error)), Some(owned)) => {
                owned.shards.iter().for_each(|it| owner.table.explain(it.number(), &error));
                lifecycle.failed(&id, owned.epoch, &error, now);
                self.owned.remove(&id);
            }
            (Outcome::Quiesced, Some(owned)) => lifecycle.quiesced(&id, owned.epoch, now),
            (Outcome::Saved(Err(error)), Some(owned)) => {
                lifecycle.failed(&id, owned.epoch, &error, now)
            }
            (Outcome::Saved(Ok(loss)), Some(&mut Owned { epoch, .. })) => {
                self.end(lifecycle, (&id, epoch), loss);
            }
            (Outcome::Discarded, Some(&mut Owned { epoch, .. })) => {
                self.end(lifecycle, (&id, epoch), None)
            }
        }
    }

    fn step(
        &mut self,
        lifecycle: &mut Lifecycle,
        (partition, epoch): (OwnedPartition, Epoch),
        step: Step,
    ) {
        let (id, owner) = (partition.id().clone(), self.owner);
        if self.owned.get(&id).is_some_and(|it| it.epoch != epoch) {
            self.owned.remove(&id);
        }
        let owned = self.owned.get_mut(&id);
        let work = match (step, owned) {
            (Step::Load, None) => return self.load(partition),
            (Step::Load, Some(owned)) if owned.serving.is_empty() => return,
            (Step::Load, Some(_)) => return lifecycle.loaded(&id, epoch, Instant::now()),
            (Step::Quiesce, Some(owned)) if !owned.serving.is_empty() => {
                owned.serving.iter().for_each(Serving::withdraw);
                unguarded(&owned.shards).map(|()| Outcome::Quiesced).boxed()
            }
            (Step::Save { is_idle }, Some(owned)) => save(owner, owned, is_idle),
            (Step::Resume, Some(owned)) => {
                return owned.serving.iter_mut().for_each(Serving::publish);
            }
            // The next session waits for the requests in flight.
            (Step::Discard(cause), Some(owned)) if !partition.may_act() => {
                owned.serving.drain(..).for_each(|mut it| it.loss = Some(cause.clone()));
                unguarded(&owned.shards).map(|()| Outcome::Discarded).boxed()
            }
            (Step::Discard(cause) | Step::Overdue(cause), _) => {
                return self.end(lifecycle, (&id, epoch), Some(&cause));
            }
            _ => return self.end(lifecycle, (&id, epoch), None),
        };
        let work = self.start(&id, work);
        self.owned.entry(id).and_modify(|it| it.work = Some(work));
    }

    fn load(&mut self, partition: OwnedPartition) {
        let (id, owner) = (partition.id(), self.owner);
        let incoming = self.incoming.remove(id).inspect(|it| _ = it.granted.send_replace(true));
        let mut preloaded = incoming.map(|it| it.preloaded).unwrap_or_default().into_iter();
        let mut followed = self.followed.remove(id);
        let shard = |number| {
            let keys = Keys::new(number, shard_counts(&partition), owner.definition.count);
            Shard::new(keys, partition.clone(), self.client.clone(), owner.inbox.clone())
        };
        let shards: Vec<Shard> = numbers(partition.processes()).map(shard).collect();
        let loads = shards.iter().map(|shard| {
            let (shard, mut preloaded, followed) =
                (shard.clone(), preloaded.next().flatten(), followed.take());
            async move {
                let Some(callbacks) = &owner.state else { return Ok(None) };
                owner.table.explain(shard.number(), "load has not finished");
                if let Some(followed) = followed {
                    preloaded = followed.promote(owner).await;
                }
                callbacks.load(shard, preloaded).await.map(Some)
            }
        });
        let work = self.start(id, try_join_all(loads).map(Outcome::Loaded));
        let owned =
            Owned { epoch: partition.epoch(), shards, serving: Vec::new(), work: Some(work) };
        self.owned.insert(id.clone(), owned);
    }

    /// Runs `preload`, or tells the host of the shards and waits until it is ready for all.
    fn prepare(&mut self, partition: &IncomingPartition) {
        let (owner, (granted, outcome)) = (self.owner, watch::channel(false));
        let (numbers, tracker) = (numbers(partition.processes()), TaskTracker::new());
        let work = if let Some(callbacks) = &owner.state {
            try_join_all(numbers.map(|it| callbacks.preload(it))).map(Outcome::Prepared).boxed()
        } else {
            for number in numbers {
                let (token, granted, patience) =
                    (tracker.token(), outcome.clone(), owner.move_max());
                owner.warm_ups.push(WarmUp { number, token, granted, patience });
            }
            tracker.close();
            async move { tracker.wait().map(|()| Outcome::Prepared(Ok(Vec::new()))).await }.boxed()
        };
        let incoming =
            Incoming { preloaded: Vec::new(), granted, _work: self.start(partition.id(), work) };
        self.incoming.insert(partition.id().clone(), incoming);
    }

    /// Starts the host's `follow`, or tells it of the owner at a new address.
    fn follow(&mut self, partition: &IncomingPartition, address: Option<String>) {
        let (id, owner) = (partition.id(), self.owner);
        if let Some(followed) = self.followed.get(id) {
            return drop(followed.standby.owner.send_replace(address));
        }
        let Some((callbacks, number)) =
            owner.state.as_ref().zip(numbers(partition.processes()).next())
        else {
            return;
        };
        let standby = Standby::new(
            Keys::new(number, incoming_counts(partition), owner.definition.count),
            address,
        );
        let ((returned, state), own) = (oneshot::channel(), standby.clone());
        let following = async move {
            match callbacks.follow(own.clone()).await {
                Ok(state) => drop(returned.send(state)),
                Err(error) => return Outcome::Prepared(Err(error)),
            }
            own.set_ready(true);
            std::future::pending().await
        };
        let work = [self.start(id, following), self.await_readiness(id, &standby, true)];
        self.incoming.remove(id);
        self.followed.insert(
            id.clone(),
            Followed { _ends: standby.ended.clone().drop_guard(), standby, state, work },
        );
    }

    fn await_readiness(&self, id: &PartitionId, standby: &Standby, wanted: bool) -> Work {
        let is_ready = standby.is_ready.clone();
        self.start(id, async move {
            drop(is_ready.subscribe().wait_for(|it| *it == wanted).await);
            Outcome::Readiness(wanted)
        })
    }

    /// Lets the partition go. `loss` is the reason, unless it was handed off.
    fn end(
        &mut self,
        lifecycle: &mut Lifecycle,
        (id, epoch): (&PartitionId, Epoch),
        loss: Option<&str>,
    ) {
        if let Some(mut owned) = self.owned.remove(id) {
            if loss.is_some() && self.owner.state.is_none() {
                tracing::warn!(shard = %id, "releasing a shard whose guard was not dropped or whose Leaving event was not read");
            }
            owned.serving.iter_mut().for_each(|it| it.loss = loss.map(str::to_owned));
            owned.shards.iter().for_each(|it| self.owner.table.explain(it.number(), ""));
            self.ended.push(owned);
        }
        lifecycle.stopped(id, epoch, Instant::now());
    }

    fn start(&self, id: &PartitionId, work: impl Future<Output = Outcome> + Send + 'a) -> Work {
        let id = id.clone();
        let (work, handle) = abortable(work.map(|outcome| Done(id, outcome)).boxed());
        self.work.push(work);
        Work(handle)
    }
}

fn unguarded(shards: &[Shard]) -> impl Future<Output = ()> + use<> {
    let waits = shards.iter().cloned().map(|it| async move { it.unguarded().await });
    join_all(waits.collect::<Vec<_>>()).map(drop)
}

/// Runs `save`, or has the host read and drop `Leaving`.
fn save<'a>(owner: &'a Owner, owned: &mut Owned<'a>, is_idle: bool) -> BoxFuture<'a, Outcome> {
    let is_running = |it: &Serving<'_>| it.task.as_ref().is_some_and(|it| !it.is_finished());
    let loss = (!is_idle).then_some(match owned.serving.iter().any(is_running) {
        true => "it was saved while its task still ran, after the handoff timeout",
        false => "it was saved while a request still held it",
    });
    let saves = owned.serving.iter_mut().map(|serving| {
        serving.task = None;
        let (shard, state) = (serving.shard.clone(), serving.state.clone());
        async move {
            match owner.state.as_ref().zip(state) {
                // A stuck request must not cost the changes of all others, so the state is saved regardless.
                Some((callbacks, state)) => callbacks.save(shard, state).await?,
                None if is_idle => {
                    owner.events.leaving(&shard).await;
                    shard.unguarded().await;
                }
                None => {}
            }
            Ok(())
        }
    });
    try_join_all(saves.collect::<Vec<_>>()).map(move |it| Outcome::Saved(it.map(|_| loss))).boxed()
}

/// A shard that requests could reach. Dropping it reports how the ownership ended.
struct Serving<'a> {
    owner: &'a Owner,
    shard: Shard,
    state: Option<AnyState>,
    task: Option<AbortOnDropHandle<()>>,
    /// Why the shard is lost if it ends now. `None` once it is handed off.
    loss: Option<String>,
}

impl<'a> Serving<'a> {
    fn begin(owner: &'a Owner, shard: Shard, state: Option<AnyState>) -> Self {
        let loss = Some("the ownership ended without a handoff".to_owned());
        let mut serving = Self { owner, shard, state, task: None, loss };
        owner.metrics.owned.inc();
        serving.publish();
        owner.events.gained(&serving.shard);
        serving
    }

    fn publish(&mut self) {
        self.shard.set_leaving(false);
        self.owner.table.publish(&self.shard, self.state.clone());
        let supervise = |job| super::job::supervise(job, self.shard.guard(self.state.clone()));
        self.task =
            self.owner.job.clone().map(supervise).map(task::spawn).map(AbortOnDropHandle::new);
    }

    fn withdraw(&self) {
        self.owner.table.withdraw(&self.shard);
        self.shard.set_leaving(true);
    }
}

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        let Owner { events, state, metrics, .. } = self.owner;
        self.withdraw();
        metrics.owned.dec();
        let Some(cause) = self.loss.take() else { return metrics.handed_off.inc() };
        metrics.lost.inc();
        if let Some(callbacks) = state {
            return callbacks.report_loss(self.shard.number(), cause);
        }
        events.lost(&self.shard);
    }
}
