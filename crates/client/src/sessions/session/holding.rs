//! Detects the loss of what a session holds: a lock, a leadership or a grant.

use futures::TryFutureExt as _;
use quorate_platform::task::inherit;
use tokio::{sync::watch, task::JoinHandle};

use super::Session;
use crate::sessions::locks::LockLoss;

/// A record that a session holds. It is lost with the session, or when it is deleted.
#[derive(Debug)]
pub(crate) struct Holding {
    session: Session,
    loss: watch::Receiver<Option<LockLoss>>,
    watcher: Option<JoinHandle<()>>,
}

impl Holding {
    /// Runs `deleted` on the thread that renews the session, so a holder that blocks its own runtime still sees the result.
    pub(crate) fn new(
        session: Session,
        deleted: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let (sender, loss) = watch::channel(None);
        let lease = session.lease().clone();
        let watch = async move {
            sender.send_replace(Some(tokio::select! {
                biased;
                lost = lease.lost() => LockLoss::Session(lost),
                () = deleted => LockLoss::Removed,
            }));
        };
        let runtime = session.client().link().embedding.runtime();
        Self { session, loss, watcher: runtime.map(|it| it.spawn(inherit(watch))) }
    }

    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    pub(crate) fn is_held(&self) -> bool {
        self.loss.borrow().is_none() && self.session.is_valid()
    }

    pub(crate) async fn lost(&self) -> LockLoss {
        let mut loss = self.loss.clone();
        tokio::select! {
            biased;
            Ok(Some(loss)) = loss.wait_for(Option::is_some).map_ok(|it| *it) => loss,
            lost = self.session.lost() => LockLoss::Session(lost),
        }
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.watcher.iter().for_each(JoinHandle::abort);
    }
}
