//! The writing side of a process's dead-letter queue.
//!
//! Invariant: a failed message is stored before its failure is acknowledged. Only a network that
//! has chosen to drop what does not fit has it counted instead.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_client::{Error, entries};
use quorate_core::Name;
use tokio::sync::{Mutex, watch};

use super::{
    FailedMessage,
    format::{Body, StoredLetter},
    redelivered::KnownIds,
};
use crate::{
    backoff::Backoff,
    directory::Placement,
    message::{Cause, Message, MessageId},
    problems::{ProblemKind, Retrying},
    process::now_ms,
    store::{PART_BYTES, ProcessStore},
};

/// How many bytes of letters one transaction writes; also the largest entry that a cluster allows by default.
const WRITE_BYTES_MAX: usize = 1 << 20;
const WRITE_LETTERS_MAX: usize = 256;
/// How many parts of large messages a queue holds: 256 MiB.
const PARTS_MAX: u64 = (256 << 20) / PART_BYTES as u64;
pub(super) const WHAT: &str = "the dead-letter queue";

/// A message that failed permanently.
#[derive(Debug, Clone)]
pub(crate) struct PendingDeadLetter {
    pub(crate) message: Message,
    pub(crate) why: Cause,
    /// Marks input that a source rejected. Only its start is kept, so it cannot be retried.
    pub(crate) is_excerpt: bool,
}

/// The writer of one process's dead-letter queue.
#[derive(Debug)]
pub(crate) struct DeadLetterQueue {
    pub(super) store: ProcessStore,
    pub(super) known: Mutex<KnownIds>,
    placement: watch::Receiver<Placement>,
    max: u64,
    state: Mutex<QueueState>,
}

#[derive(Debug, Default)]
struct QueueState {
    /// A lower bound on the free slots. Recounted when they run out, since an operator may have
    /// deleted letters.
    free_slots: u64,
    /// Orders letters that are written at one revision.
    order: u64,
}

impl DeadLetterQueue {
    pub(crate) fn new(
        store: ProcessStore,
        placement: watch::Receiver<Placement>,
        max: u64,
    ) -> Self {
        Self { store, placement, max, known: Mutex::default(), state: Mutex::default() }
    }

    /// Returns a writer for another process's queue, which writes on behalf of this process.
    pub(crate) fn of(&self, process: Name) -> Self {
        let mut store = self.store.clone();
        store.name.process = process;
        Self::new(store, self.placement.clone(), self.max)
    }

    /// Stores letters in order. If the queue is full, waits or counts them, as the network's policy says.
    pub(crate) async fn store(&self, letters: &[PendingDeadLetter]) {
        self.announce(letters);
        self.store_until(&mut letters.iter().collect(), || None::<()>).await;
    }

    /// Logs failures and reports them as a problem.
    pub(crate) fn announce(&self, letters: &[PendingDeadLetter]) {
        let Some(last) = letters.last() else { return };
        let (network, process) = (&self.store.name.network, &self.store.name.process);
        for PendingDeadLetter { message, why, .. } in letters {
            tracing::warn!(%network, %process, message = %message.id, %why, "a message failed");
        }
        let text = format!(
            "messages fail (see `quorate network failed {network}`), most recently: {}",
            last.why
        );
        self.store.problems.note(ProblemKind::DeadLetters, text);
    }

    /// Stores letters and removes them from `rest`. A wait for capacity ends early when `interrupt`
    /// returns `Some`: a blocked instance must still handle retried letters, since only they free
    /// capacity.
    pub(crate) async fn store_until<T>(
        &self,
        rest: &mut Vec<&PendingDeadLetter>,
        interrupt: impl Fn() -> Option<T>,
    ) -> Option<T> {
        self.known.lock().await.add(rest.iter().map(|letter| letter.message.id));
        let network = &self.store.name.network;
        let (mut retrying, mut backoff) =
            (Retrying::default(), Backoff::up_to(Duration::from_secs(1)));
        loop {
            let mut state = self.state.lock().await;
            *rest = self.keep_what_fits(&mut state, std::mem::take(rest)).await;
            if rest.is_empty() {
                return None;
            } else if self.placement.borrow().drops_on_overflow {
                self.count_overflow(std::mem::take(rest).len() as u64).await;
                return None;
            } else if let Some(interruption) = interrupt() {
                return Some(interruption);
            }
            drop(state);
            let cause = format!(
                "the dead-letter queue is full, so the process waits; free capacity with \
                 `quorate network failed {network} --retry` or `--drop`"
            );
            retrying.failed(&self.store.problems, cause);
            backoff.wait().await;
        }
    }

    /// Returns the letters that were not stored.
    async fn keep_what_fits<'a>(
        &self,
        state: &mut QueueState,
        letters: Vec<&'a PendingDeadLetter>,
    ) -> Vec<&'a PendingDeadLetter> {
        let mut is_stored = vec![false; letters.len()];
        // Other shards use slots too.
        if state.free_slots < letters.len() as u64 || self.store.shard().count > 1 {
            state.free_slots = self.max.saturating_sub(self.count("failed").await);
        }
        if state.free_slots < letters.len() as u64 {
            // A redelivered message that fails again needs no second slot.
            is_stored =
                join_all(letters.iter().map(|letter| self.contains(letter.message.id))).await;
        }
        let (mut rest, mut group, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (letter, is_stored) in letters.into_iter().zip(is_stored) {
            // Nor does a retried letter: the retry frees its old slot.
            if state.free_slots == 0 && !is_stored && !letter.message.origin.is_retry() {
                rest.push(letter);
                continue;
            }
            state.free_slots = state.free_slots.saturating_sub(u64::from(!is_stored));
            state.order = (state.order + 1).max(now_ms().saturating_mul(1_000));
            let stored = stored(letter, state.order);
            let text = (letter.message.size() < WRITE_BYTES_MAX as u64).then(|| stored.encode());
            let size = text.as_ref().map_or(WRITE_BYTES_MAX, Bytes::len);
            if bytes + size > WRITE_BYTES_MAX || group.len() == WRITE_LETTERS_MAX {
                self.write(std::mem::take(&mut group), &mut rest).await;
                bytes = 0;
            }
            bytes += size;
            group.push((letter, stored, text.filter(|_| size <= WRITE_BYTES_MAX)));
        }
        self.write(group, &mut rest).await;
        rest
    }

    /// Writes letters in one transaction or, if they are too large for that, in parts.
    async fn write<'a>(
        &self,
        group: Vec<(&'a PendingDeadLetter, StoredLetter, Option<Bytes>)>,
        rest: &mut Vec<&'a PendingDeadLetter>,
    ) {
        let puts: Option<Vec<_>> = group
            .iter()
            .map(|(letter, _, text)| Some((self.key("failed", letter), text.clone()?)))
            .collect();
        if let Some(puts) = puts.filter(|puts| !puts.is_empty()) {
            let written = self.store.write(WHAT, |transaction| {
                puts.iter().fold(transaction, |it, (key, text)| it.put(key.clone(), text.clone()))
            });
            if written.await.is_ok() {
                return;
            }
        }
        for (letter, stored, _) in group {
            let fits = letter.message.origin.is_retry()
                || self.count("failed-parts").await < PARTS_MAX
                || self.contains(letter.message.id).await;
            if !fits {
                rest.push(letter);
            } else if let Err(error) = self.write_in_parts(letter, stored).await {
                self.store
                    .problems
                    .note(ProblemKind::DeadLetters, format!("cannot write {WHAT}: {error}"));
                rest.push(letter);
            }
        }
    }

    async fn write_in_parts(
        &self,
        letter: &PendingDeadLetter,
        stored: StoredLetter,
    ) -> Result<(), Error> {
        let Message { key, data, .. } = &letter.message;
        let whole = Bytes::from([&key[..], &data[..]].concat());
        self.store.write_parts(WHAT, &self.key("failed-parts", letter), &whole).await?;
        let (why, at_ms) = (letter.why.to_string(), now_ms());
        let body = Body::Parts { why, at_ms, key_bytes: key.len(), bytes: whole.len() };
        let header = StoredLetter { body, ..stored }.encode();
        self.store.write(WHAT, |it| it.put(self.key("failed", letter), header.clone())).await
    }

    async fn count_overflow(&self, count: u64) {
        let (network, process) = (&self.store.name.network, &self.store.name.process);
        tracing::warn!(%network, %process, count, "the dead-letter queue is full: dead_letter_overflow = \"drop\" discards failed messages");
        let key = self.store.key("overflow");
        // Shards count concurrently.
        loop {
            let text = self.store.get("overflow").await;
            let before = text.as_ref().and_then(|it| std::str::from_utf8(it).ok()?.parse().ok());
            let total = count.saturating_add(before.unwrap_or(0));
            let written = self.store.write_if(WHAT, |it| {
                let unchanged = match &text {
                    Some(text) => it.when_value(key.as_str(), text.clone()),
                    None => it.when_absent(key.as_str()),
                };
                unchanged.put(key.clone(), total.to_string())
            });
            match written.await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    let text = format!("cannot count an overflow: {error}");
                    return self.store.problems.note(ProblemKind::DeadLetters, text);
                }
            }
        }
    }

    fn key(&self, area: &str, letter: &PendingDeadLetter) -> String {
        format!("{}/{}", self.store.key(area), letter.message.id)
    }

    async fn count(&self, area: &str) -> u64 {
        let count = || self.store.client.count(entries(self.store.key(area) + "/"));
        self.store.read(WHAT, count).await.value
    }

    pub(super) async fn contains(&self, id: MessageId) -> bool {
        let count = || self.store.client.count(format!("{}/{id}", self.store.key("failed")));
        self.store.read(WHAT, count).await.value > 0
    }
}

fn stored(letter: &PendingDeadLetter, order: u64) -> StoredLetter {
    let Message { key, data, .. } = letter.message.clone();
    let message = FailedMessage { why: letter.why.to_string(), at_ms: now_ms(), key, data };
    StoredLetter { body: Body::Inline(message), order, excerpt: letter.is_excerpt }
}
