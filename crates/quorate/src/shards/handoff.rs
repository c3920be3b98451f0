//! One ownership period, from the grant to the point at which the partition may be released.
//!
//! ```text
//! granted -> (load) -> routed here -> release requested -> requests finish -> save, or Leaving is dropped
//!                           \____________ session lost, host blocked, handoff timeout ______-> lost
//! ```

use futures::future::{join, join_all};
use quorate_client::OwnedPartition;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{Shard, definition::numbers, lifecycle::Lifecycle, owner::Owner, shard::AnyState};

/// A partition that may be released. Drop it afterwards, so that a shard is no longer owned when its
/// loss is reported.
pub(super) struct Ended<'a> {
    pub(super) partition: OwnedPartition,
    _shards: Vec<Option<Serving<'a>>>,
}

/// Serves a partition's shards until `handoff` is cancelled and they are handed off, or until they are lost.
pub(super) async fn own(
    owner: &Owner,
    client: quorate_client::Client,
    partition: OwnedPartition,
    handoff: CancellationToken,
) -> Ended<'_> {
    let shards = numbers(partition.processes()).map(|number| {
        let has_load = owner.table.has_load.clone();
        serve(owner, Shard::new(number, partition.clone(), client.clone(), has_load), &handoff)
    });
    let shards = join_all(shards);
    let _shards = tokio::select! {
        biased;
        () = partition.ended() => Vec::new(),
        (shards, ()) = join(shards, handoff.cancelled()) => shards,
    };
    Ended { partition, _shards }
}

/// Returns `None` if the handoff began before the shard was loaded.
async fn serve<'a>(
    owner: &'a Owner,
    shard: Shard,
    handoff: &CancellationToken,
) -> Option<Serving<'a>> {
    let Some(lifecycle) = &owner.lifecycle else {
        let mut serving = Serving::begin(owner, shard, None);
        serving.with_events(handoff).await;
        return Some(serving);
    };
    let state = handoff.run_until_cancelled(lifecycle.load(&shard, &owner.table)).await?;
    let mut serving = Serving::begin(owner, shard, Some(state.clone()));
    serving.with_state(handoff, lifecycle, state).await;
    Some(serving)
}

/// A shard that is routed here. Dropping it reports how the ownership ended.
struct Serving<'a> {
    owner: &'a Owner,
    shard: Shard,
    /// Why the shard is lost if it ends now. `None` once it is handed off.
    loss: Option<String>,
}

impl<'a> Serving<'a> {
    fn begin(owner: &'a Owner, shard: Shard, state: Option<AnyState>) -> Self {
        owner.metrics.owned.inc();
        owner.table.publish(&shard, state);
        owner.events.gained(&shard);
        Self { owner, shard, loss: Some("the ownership ended without a handoff".to_owned()) }
    }

    async fn with_events(&mut self, handoff: &CancellationToken) {
        let Owner { events, handoff_timeout, .. } = self.owner;
        let leaving = async {
            events.leaving(&self.shard).await;
            self.shard.unguarded().await;
        };
        if self.finish_requests(handoff).await
            && events.progress.completes(*handoff_timeout, leaving).await
        {
            self.loss = None;
        } else {
            tracing::warn!(
                shard = %self.shard.partition().id(),
                timeout = ?handoff_timeout,
                "releasing a shard whose guard was not dropped or whose Leaving event was not read"
            );
        }
    }

    async fn with_state(
        &mut self,
        handoff: &CancellationToken,
        lifecycle: &Lifecycle,
        state: AnyState,
    ) {
        let Owner { events, handoff_timeout, .. } = self.owner;
        // A stuck request must not cost the changes of all others, so the state is saved regardless.
        let is_idle = self.finish_requests(handoff).await;
        let cause = self.loss.insert("save did not finish in time".to_owned());
        if events
            .progress
            .completes(*handoff_timeout, lifecycle.save(&self.shard, state, cause))
            .await
        {
            self.loss = (!is_idle).then(|| "it was saved while a request still held it".to_owned());
        }
    }

    /// Waits for the handoff to start, then for the routed requests. Returns false if they time out.
    async fn finish_requests(&self, handoff: &CancellationToken) -> bool {
        handoff.cancelled().await;
        self.owner.table.withdraw(&self.shard);
        timeout(self.owner.handoff_timeout, self.shard.unguarded()).await.is_ok()
    }
}

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        let Owner { table, events, lifecycle, metrics, .. } = self.owner;
        table.withdraw(&self.shard);
        metrics.owned.dec();
        let Some(cause) = self.loss.take() else { return metrics.handed_off.inc() };
        metrics.lost.inc();
        match lifecycle {
            Some(lifecycle) => lifecycle.report_loss(self.shard.number(), cause),
            None => events.lost(&self.shard),
        }
    }
}
