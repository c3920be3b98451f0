//! A copy's view of a shard that it follows.

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::keys::Keys;

/// A shard that this copy follows, in order to take over from its owner. It has no epoch, and must write nothing. Cheap
/// to clone. See [`StatefulShardSet::standbys`](crate::StatefulShardSet::standbys).
#[derive(Debug, Clone)]
pub struct Standby {
    keys: Keys,
    pub(super) owner: watch::Sender<Option<String>>,
    pub(super) is_ready: watch::Sender<bool>,
    pub(super) ended: CancellationToken,
}

impl Standby {
    pub(super) fn new(keys: Keys, owner: Option<String>) -> Self {
        let (owner, is_ready) = (watch::Sender::new(owner), watch::Sender::new(false));
        Self { keys, owner, is_ready, ended: CancellationToken::new() }
    }

    /// Returns the same as [`Shard::name`](crate::Shard::name).
    #[must_use]
    pub fn name(&self) -> &str {
        self.keys.name()
    }

    /// Returns whether the shard is in a named set.
    #[must_use]
    pub fn is_named(&self) -> bool {
        self.keys.is_named()
    }

    /// Returns the shard's number.
    ///
    /// # Panics
    /// Panics in a named set, whose shards have no numbers.
    #[must_use]
    #[track_caller]
    pub fn number(&self) -> u32 {
        self.keys.number()
    }

    /// Returns whether a key is in this shard.
    #[must_use]
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        self.keys.contains(key.as_ref())
    }

    /// Returns the same as [`Shard::lineage`](crate::Shard::lineage).
    #[must_use]
    pub fn lineage(&self) -> Vec<String> {
        self.keys.lineage()
    }

    /// Returns the address of the latest owner, or `None` before this standby has seen one. It changes with a failover.
    #[must_use]
    pub fn owner(&self) -> Option<String> {
        self.owner.borrow().clone()
    }

    /// Says whether this standby has caught up. Only a change costs a write.
    pub fn set_ready(&self, is_ready: bool) {
        self.is_ready.send_if_modified(|it| std::mem::replace(it, is_ready) != is_ready);
    }

    /// Waits until this copy is no longer the standby, since it was promoted or dropped. Then return the state. Cancel-safe.
    pub async fn ended(&self) {
        self.ended.cancelled().await;
    }
}
