//! Carries out the lifecycle's directives for a host in this process.
//!
//! ```text
//! Load: `load`, then route here -> Quiesce: requests and tasks finish -> Save: `save`, or `Leaving` is dropped
//! ```
//!
//! Invariant: a shard is no longer owned when its loss is reported.

use std::{collections::BTreeMap, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{AbortHandle, Abortable, BoxFuture, OptionFuture, abortable},
    stream::FuturesUnordered,
};
use quorate_client::{
    Client, IncomingPartition, OwnedPartition,
    internal::{
        Directive, Holder, Lifecycle, Step, following, has_ended, incoming_counts, shard_counts,
    },
};
use quorate_core::{Epoch, PartitionId, internal::shard_set::former::is_merged};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::DropGuard, task::TaskTracker};

use super::{
    Shard, Standby, WarmUp,
    callbacks::Preloaded,
    definition::Definition,
    keys::Keys,
    owner::Owner,
    serving::{Overrun, Serving},
    state::AnyState,
};

/// The pause before a state that needs a reload, and could not be saved, is tried again.
const RELOAD_AGAIN_AFTER: Duration = Duration::from_secs(30);

const MERGED: &str = "this partition was merged or split, but a worker serves one shard in each; \
    finishing the upgrade of the cluster and its workers repairs that";

/// How a piece of the host's work has ended.
enum Outcome {
    Loaded(Result<Option<AnyState>, String>),
    Quiesced,
    /// What was still in flight has had its time to end.
    Interrupted {
        is_forced: bool,
    },
    /// The requests that held up a handoff have ended.
    CaughtUp,
    Saved(Result<(), String>),
    ReloadDue,
    /// The state is dropped.
    Ended,
    Prepared(Result<Option<AnyState>, String>),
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
    set: Definition,
    /// Makes the host's fenced writes.
    pub(super) client: Client,
    owned: BTreeMap<PartitionId, Owned<'a>>,
    incoming: BTreeMap<PartitionId, Incoming>,
    followed: BTreeMap<PartitionId, Followed>,
    /// What failed loads have left for their retries.
    retained: BTreeMap<(PartitionId, Epoch), Preloaded>,
    work: FuturesUnordered<Abortable<BoxFuture<'a, Done>>>,
    /// Shards whose ends are reported once the holder has released them.
    ended: Vec<Owned<'a>>,
}

struct Owned<'a> {
    epoch: Epoch,
    /// The handle that `load` has got.
    shard: Shard,
    /// Empty once it is loaded.
    preloaded: Preloaded,
    /// `None` until it is loaded.
    serving: Option<Serving<'a>>,
    work: Option<Work>,
    /// The wait for the requests that have held up a handoff.
    catching_up: Option<Work>,
}

struct Incoming {
    preloaded: Option<AnyState>,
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
            let (set, shard) = (&owner.wanted.name, self.standby.name());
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
    pub(super) fn new(owner: &'a Owner, set: Definition, client: Client) -> Self {
        let (owned, incoming, followed, retained, work, ended) = Default::default();
        Self { owner, set, client, owned, incoming, followed, retained, work, ended }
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
                    drop((self.take_incoming(it.id()), self.followed.remove(it.id())))
                }
                Directive::Own(it, epoch, step) => {
                    self.step(&mut holder.lifecycle, (it, epoch), step)
                }
                Directive::Suspend => self.serving().for_each(|it| it.suspend()),
                Directive::Continue(partition) => self.continue_in(&partition),
                Directive::Resume => self.serving().for_each(Serving::resume),
                Directive::Restored(successor) => self.client = successor.client(&self.client),
            }
        }
        holder.notify();
        self.ended.clear();
        self.retained.retain(|(id, epoch), _| holder.lifecycle.held(id, *epoch).is_some());
    }

    /// Keeps a shard's state under its new epoch.
    fn continue_in(&mut self, partition: &OwnedPartition) {
        let Some(owned) = self.owned.get_mut(partition.id()) else { return };
        owned.epoch = partition.epoch();
        owned.work = None;
        let Some(serving) = &mut owned.serving else { return };
        // A state that holds the handle of its `load` cannot write through it any more, so it needs a reload.
        let needs_reload = owned.shard.is_shared() || owned.shard.has_reported_end();
        owned.shard = owned.shard.continued(partition.clone());
        serving.continue_as(&owned.shard);
        if needs_reload {
            owned.shard.end_handle();
        }
    }

    fn take_incoming(&mut self, id: &PartitionId) -> Option<Incoming> {
        self.owner.warm_ups.remove(id);
        self.incoming.remove(id)
    }

    fn serving(&mut self) -> impl Iterator<Item = &mut Serving<'a>> {
        self.owned.values_mut().flat_map(|it| &mut it.serving)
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
                lifecycle.prepared(&id);
            }
            (Outcome::Prepared(Err(error)), _) => lifecycle.preload_failed(&id, &error),
            (Outcome::Abandoned, _) if lifecycle.is_suspended() => {
                let work = self.start(&id, sleep(owner.move_max()).map(|()| Outcome::Abandoned));
                self.incoming.entry(id).and_modify(|it| it._work = work);
            }
            (Outcome::Abandoned, _) => drop(self.incoming.remove(&id)),
            (Outcome::Readiness(is_ready), _) => {
                let Some(mut followed) = self.followed.remove(&id) else { return };
                match is_ready {
                    true => lifecycle.prepared(&id),
                    false => lifecycle.fell_behind(&id),
                }
                followed.work[1] = self.await_readiness(&id, &followed.standby, !is_ready);
                self.followed.insert(id, followed);
            }
            (_, None) => {}
            (Outcome::Loaded(Ok(state)), Some(owned)) => {
                owned.serving = Some(Serving::begin(owner, owned.shard.clone(), state));
                owned.preloaded = Preloaded::default();
                lifecycle.loaded(&id, owned.epoch, now);
            }
            (Outcome::Loaded(Err(error)), Some(owned)) => {
                owner.table.explain(&owned.shard, &error);
                lifecycle.failed(&id, owned.epoch, &error, now);
                if owned.preloaded.lock().is_some() {
                    self.retained.insert((id.clone(), owned.epoch), owned.preloaded.clone());
                }
                self.owned.remove(&id);
            }
            (Outcome::ReloadDue, Some(owned)) => lifecycle.reload(&id, owned.epoch, now),
            (Outcome::Quiesced, Some(owned)) => lifecycle.quiesced(&id, owned.epoch, now),
            (Outcome::Saved(Err(error)), Some(owned)) => {
                lifecycle.failed(&id, owned.epoch, &error, now)
            }
            (
                Outcome::Interrupted { is_forced },
                Some(Owned { epoch, serving: Some(serving), .. }),
            ) => {
                let overrun = overrun(lifecycle, is_forced);
                let requests = serving.requests();
                if overrun == Overrun::Stay && !requests.is_empty() {
                    tracing::warn!(shard = %id, "a request has outlasted the handoff timeout; the shard stays until it has ended");
                    lifecycle.held_up(&id, *epoch, now);
                    let work = self.start(&id, requests.ended().map(|()| Outcome::CaughtUp));
                    self.owned.entry(id).and_modify(|owned| owned.catching_up = Some(work));
                    return;
                }
                let saved = serving.save(overrun);
                self.proceed(id, saved.map(Outcome::Saved));
            }
            (Outcome::CaughtUp, Some(owned)) => lifecycle.caught_up(&id, owned.epoch, now),
            (Outcome::Saved(Ok(())), Some(Owned { serving: Some(serving), .. })) => {
                if let Some(doubt) = serving.doubt() {
                    lifecycle.state_lost(&id, doubt);
                }
                let dropped = serving.saved();
                self.proceed(id, dropped.map(|()| Outcome::Ended));
            }
            (
                Outcome::Ended | Outcome::Interrupted { .. } | Outcome::Saved(Ok(())),
                Some(&mut Owned { epoch, .. }),
            ) => self.end(lifecycle, (&id, epoch), None),
        }
    }

    fn step(
        &mut self,
        lifecycle: &mut Lifecycle,
        (partition, epoch): (OwnedPartition, Epoch),
        step: Step,
    ) {
        let id = partition.id().clone();
        if self.owned.get(&id).is_some_and(|it| it.epoch != epoch) {
            self.owned.remove(&id);
        }
        let owned = self.owned.get_mut(&id);
        let work = match (step, owned) {
            (Step::Load, None) if is_merged(&id, partition.processes()) => {
                return lifecycle.give_back(&id, epoch, MERGED, Instant::now());
            }
            (Step::Load, None) => return self.load(partition),
            (Step::Load, Some(Owned { serving: None, .. })) => return,
            (Step::Load, Some(Owned { serving: Some(serving), work, .. })) => {
                // Only its instances have changed, possibly together with the cancellation of a move.
                *work = None;
                serving.serve_again();
                return lifecycle.loaded(&id, epoch, Instant::now());
            }
            (Step::Quiesce, Some(Owned { serving: Some(serving), .. })) => {
                serving.quiesce().map(|()| Outcome::Quiesced).boxed()
            }
            (Step::Save { is_forced }, Some(Owned { serving: Some(serving), .. })) => {
                let ended = serving.interrupt(overrun(lifecycle, is_forced));
                ended.map(move |()| Outcome::Interrupted { is_forced }).boxed()
            }
            (Step::GiveUp, Some(Owned { serving: Some(serving), work, .. }))
                if !serving.is_handed_off() =>
            {
                *work = None;
                let cause = serving.warn("save did not finish within the handoff timeout");
                return lifecycle.failed(&id, epoch, &cause, Instant::now());
            }
            (Step::Resume, Some(owned)) => {
                owned.work = None;
                if let Some(serving) = &mut owned.serving {
                    serving.serve_again();
                }
                if !owned.shard.has_reported_end() {
                    return;
                }
                sleep(RELOAD_AGAIN_AFTER).map(|()| Outcome::ReloadDue).boxed()
            }
            // The next session waits for the requests in flight.
            (Step::Discard(cause), Some(owned)) if has_ended(&partition) => {
                let discarded = owned.serving.take().map(|serving| serving.discard(&cause));
                OptionFuture::from(discarded).map(|_| Outcome::Ended).boxed()
            }
            (Step::Discard(cause) | Step::Overdue(cause), _) => {
                return self.end(lifecycle, (&id, epoch), Some(&cause));
            }
            _ => return self.end(lifecycle, (&id, epoch), None),
        };
        self.proceed(id, work);
    }

    /// Replaces the work for an owned partition.
    fn proceed(&mut self, id: PartitionId, work: impl Future<Output = Outcome> + Send + 'a) {
        let work = self.start(&id, work);
        self.owned.entry(id).and_modify(|it| it.work = Some(work));
    }

    fn load(&mut self, partition: OwnedPartition) {
        let (id, owner) = (partition.id(), self.owner);
        let incoming = self.take_incoming(id).inspect(|it| _ = it.granted.send_replace(true));
        let followed = self.followed.remove(id);
        let keys = Keys::new(&self.set, id, shard_counts(&partition));
        let shard = Shard::new(keys, partition.clone(), self.client.clone(), owner.inbox.clone());
        let retained = self.retained.remove(&(id.clone(), partition.epoch()));
        let warm = incoming.and_then(|incoming| incoming.preloaded);
        let preloaded = retained.unwrap_or_else(|| Preloaded::new(warm.into()));

        let load = {
            let shard = shard.clone();
            let preloaded = preloaded.clone();
            async move {
                let Some(callbacks) = &owner.state else { return Ok(None) };
                owner.table.explain(&shard, "load has not finished");
                if let Some(followed) = followed {
                    let state = followed.promote(owner).await;
                    *preloaded.lock() = state;
                }
                callbacks.load(shard, preloaded).await.map(Some)
            }
        };
        let work = self.start(id, load.map(Outcome::Loaded));
        let owned = Owned {
            epoch: partition.epoch(),
            shard,
            preloaded,
            serving: None,
            work: Some(work),
            catching_up: None,
        };
        self.owned.insert(id.clone(), owned);
    }

    /// Runs `preload`, or tells the host of the shard and waits until it is ready.
    fn prepare(&mut self, partition: &IncomingPartition) {
        let (owner, (granted, outcome)) = (self.owner, watch::channel(false));
        let keys = Keys::new(&self.set, partition.id(), incoming_counts(partition));
        let work = if let Some(callbacks) = &owner.state {
            callbacks.preload(keys).map(Outcome::Prepared).boxed()
        } else {
            let tracker = TaskTracker::new();
            let warm_up = WarmUp {
                keys,
                token: tracker.token(),
                granted: outcome,
                patience: owner.move_max(),
            };
            owner.warm_ups.push(partition.id(), warm_up);
            tracker.close();
            async move { tracker.wait().map(|()| Outcome::Prepared(Ok(None))).await }.boxed()
        };
        let incoming =
            Incoming { preloaded: None, granted, _work: self.start(partition.id(), work) };
        self.incoming.insert(partition.id().clone(), incoming);
    }

    /// Starts the host's `follow`, or tells it of the owner at a new address.
    fn follow(&mut self, partition: &IncomingPartition, address: Option<String>) {
        let (id, owner) = (partition.id(), self.owner);
        if let Some(followed) = self.followed.get(id) {
            return drop(followed.standby.owner.send_replace(address));
        }
        let Some(callbacks) = &owner.state else { return };
        let standby = Standby::new(Keys::new(&self.set, id, incoming_counts(partition)), address);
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
            if let Some(serving) = &mut owned.serving {
                if let Some(cause) = loss {
                    serving.lose(cause);
                }
                if self.owner.state.is_none() && !serving.is_handed_off() {
                    tracing::warn!(shard = %id, "releasing a shard whose guard was not dropped or whose Leaving event was not read");
                }
            }
            self.owner.table.explain(&owned.shard, "");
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

fn overrun(lifecycle: &Lifecycle, is_forced: bool) -> Overrun {
    match (is_forced, lifecycle.is_stopping()) {
        (true, _) => Overrun::Force,
        (false, true) => Overrun::Wait,
        (false, false) => Overrun::Stay,
    }
}
