//! Which workers have an open link to this one.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_core::SessionId;
use tokio::sync::Notify;

/// The number of open links from each session. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inbound(Arc<(Mutex<BTreeMap<SessionId, usize>>, Notify)>);

/// Counts as an open link until it is dropped.
#[derive(Debug)]
pub(super) struct Counted(Inbound, SessionId);

impl Inbound {
    pub(super) fn open(&self, sender: SessionId) -> Counted {
        *self.0.0.lock().entry(sender).or_default() += 1;
        self.0.1.notify_one();
        Counted(self.clone(), sender)
    }

    pub(crate) fn is_open(&self, sender: SessionId) -> bool {
        self.0.0.lock().contains_key(&sender)
    }

    /// Waits until a link has opened or closed.
    pub(crate) async fn changed(&self) {
        self.0.1.notified().await;
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let (counts, changed) = &*self.0.0;
        let mut counts = counts.lock();
        if let Some(count @ 2..) = counts.remove(&self.1) {
            counts.insert(self.1, count - 1);
        }
        changed.notify_one();
    }
}
