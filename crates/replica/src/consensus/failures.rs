//! Detects fatal failures of storage or openraft.

use futures::TryFutureExt as _;
use openraft::async_runtime::watch::WatchReceiver;
use quorate_storage::Fatal;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Raft;

/// Reports the first failure of storage or openraft on `fatal`. openraft stops permanently after
/// one.
pub(crate) async fn watch_failures(
    raft: Raft,
    mut storage: watch::Receiver<Option<Fatal>>,
    fatal: watch::Sender<Option<Fatal>>,
    stop: CancellationToken,
) {
    let mut metrics = raft.metrics();
    let ended = async {
        loop {
            if let Err(error) = &metrics.borrow_and_update().running_state {
                return Fatal(format!("consensus stopped: {error}"));
            }
            if metrics.changed().await.is_err() {
                return Fatal("consensus stopped".into());
            }
        }
    };
    let failed = tokio::select! {
        biased;
        () = stop.cancelled() => return,
        failed = storage.wait_for(Option::is_some).map_ok(|it| it.clone()) => failed.ok().flatten(),
        failed = ended => Some(failed),
    };
    if !stop.is_cancelled() {
        fatal.send_replace(failed);
    }
}
