//! Detects fatal failures of storage or openraft.

use futures::TryFutureExt as _;
use quorate_storage::Fatal;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Reports the first failure of storage or openraft on `fatal`. openraft stops permanently after
/// one.
pub(crate) async fn watch_failures(
    ended: impl Future<Output = String>,
    mut storage: watch::Receiver<Option<Fatal>>,
    fatal: watch::Sender<Option<Fatal>>,
    stop: CancellationToken,
) {
    let failed = tokio::select! {
        biased;
        () = stop.cancelled() => return,
        failed = storage.wait_for(Option::is_some).map_ok(|it| it.clone()) => failed.ok().flatten(),
        why = ended => Some(Fatal(why)),
    };
    if !stop.is_cancelled() {
        fatal.send_replace(failed);
    }
}
