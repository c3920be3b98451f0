//! Remembers messages for as long as they can be redelivered. Pure: the caller supplies the time.
//!
//! A message is forgotten once its origin's `settled` watermark reaches its number. A caller may
//! vanish before that, so its messages also expire, by a monotonic clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use crate::message::{MessageId, Origin};

/// How long after its last message a caller is presumed gone.
const CALLER_LIFETIME: Duration = Duration::from_secs(600);

/// Values by message id, retained until their origin is settled.
#[derive(Debug)]
pub(super) struct Ledger<T> {
    values: BTreeMap<MessageId, (Origin, T)>,
    by_origin: BTreeSet<(u64, u64, MessageId)>,
    /// When each caller's last message was added.
    callers: BTreeMap<u64, Instant>,
    /// Forgotten here, and not yet deleted in the store.
    forgotten: BTreeMap<MessageId, T>,
}

impl<T> Default for Ledger<T> {
    fn default() -> Self {
        let (values, forgotten) = (BTreeMap::new(), BTreeMap::new());
        Self { values, by_origin: BTreeSet::new(), callers: BTreeMap::new(), forgotten }
    }
}

impl<T> Ledger<T> {
    pub(super) fn get(&self, id: MessageId) -> Option<&T> {
        self.values.get(&id).map(|(_, value)| value)
    }

    pub(super) fn insert(&mut self, id: MessageId, origin: Origin, value: T, now: Instant) {
        self.remove(id);
        self.forgotten.remove(&id);
        self.by_origin.insert((origin.source, origin.number, id));
        self.values.insert(id, (origin, value));
        if Origin::is_of_caller(origin.source) {
            self.callers.insert(origin.source, now);
        }
    }

    pub(super) fn remove(&mut self, id: MessageId) -> Option<T> {
        let (origin, value) = self.values.remove(&id)?;
        self.by_origin.remove(&(origin.source, origin.number, id));
        Some(value)
    }

    /// Forgets the values that `origin` has settled, and passes each to `forget`.
    pub(super) fn settle(&mut self, origin: Origin, mut forget: impl FnMut(&T)) {
        let Origin { source, settled, .. } = origin;
        let range = (source, 0, MessageId(0))..=(source, settled, MessageId(u128::MAX));
        while let Some(&(_, _, id)) = self.by_origin.range(range.clone()).next() {
            let value = self.remove(id).expect("the index has only known ids");
            forget(&value);
            self.forgotten.insert(id, value);
        }
    }

    /// Like `settle`, for all messages of callers that are presumed gone.
    pub(super) fn expire(&mut self, now: Instant, mut forget: impl FnMut(&T)) {
        let gone = self.callers.iter().filter(|(_, at)| now - **at > CALLER_LIFETIME);
        for source in gone.map(|(source, _)| *source).collect::<Vec<_>>() {
            self.callers.remove(&source);
            self.settle(Origin { source, number: 0, settled: u64::MAX }, &mut forget);
        }
    }

    /// Takes up to `max` forgotten values, to be deleted from the store.
    pub(super) fn take_forgotten(&mut self, max: usize) -> Vec<(MessageId, T)> {
        std::iter::from_fn(|| self.forgotten.pop_first()).take(max).collect()
    }

    /// Puts back values whose deletion failed.
    pub(super) fn restore_forgotten(&mut self, taken: Vec<(MessageId, T)>) {
        self.forgotten.extend(taken);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_known_until_it_is_settled_or_its_caller_is_gone() {
        let (mut ledger, now) = (Ledger::default(), Instant::now());
        let source = |number, settled| Origin { source: 1, number, settled };
        ledger.insert(MessageId(1), source(1, 0), 'a', now);
        ledger.insert(MessageId(2), source(2, 0), 'b', now);
        ledger.insert(MessageId(3), Origin::of_caller(1, 1, 0), 'c', now);
        ledger.settle(source(3, 1), |it| assert_eq!(*it, 'a'));
        ledger.expire(now + CALLER_LIFETIME, |_| {});
        assert_eq!(ledger.take_forgotten(9), [(MessageId(1), 'a')]);
        ledger.expire(now + CALLER_LIFETIME * 2, |it| assert_eq!(*it, 'c'));
        assert_eq!(ledger.take_forgotten(9), [(MessageId(3), 'c')]);
        assert_eq!(ledger.get(MessageId(2)), Some(&'b'));
    }
}
