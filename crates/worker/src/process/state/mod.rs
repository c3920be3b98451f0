//! Keyed state that counts each message exactly once.
//!
//! Handlers read and change the state in memory. One fenced transaction commits many messages: the
//! last value of each changed key, `networks/NETWORK/state/PROCESS/KEY`, and a [deduplication
//! record](record) with their ids and outputs. A redelivered message is not handled again: its
//! stored outputs are resent. A record is deleted once its messages can no longer be redelivered.
//! Messages that change nothing are recorded too: if handled again, they would see the state of
//! later ones.
//!
//! A caller that a drain gave up on is refused where it enters the network (`host::absences`). That needs a record,
//! which a worker of 0.6 or a full store does not leave. So records also identify a caller's submissions, and a new id
//! is refused if its submission was counted before the change.
//!
//! `tests/cluster/state_model.rs` shows why each of these rules is needed.

mod backlog;
mod committer;
mod handle;
mod record;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::Error;
use quorate_core::{
    Revision,
    internal::{
        deployment::{paths_key, two_numbers},
        network_key,
    },
    store::mutation::{Mutation, planted},
};
use tokio::time::{Instant, sleep};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::handle::{StateHandle, StateStats};
use self::record::{Fingerprint, Record};
pub(super) use self::{
    backlog::Done,
    committer::{Committer, Flushed, report},
};
use super::{
    Failure,
    ledger::Ledger,
    now_ms,
    output::{Changes, Outcome},
    timers::{Effects, Listed, Timers},
};
use crate::{
    message::{Message, MessageId, Origin},
    problems::ProblemKind,
    store::{Listing, ProcessStore, read_prefix},
};

/// Maximum size of a value, and of one message's outputs: the default limit of an entry.
const BYTES_MAX: usize = 1 << 20;
/// Larger outputs of a message that changes nothing are not stored, if the value that it saw is smaller.
const UNCHANGED_BYTES_MAX: usize = 256 << 10;
/// The approximate quota overhead of an entry, beyond its key and value.
const ENTRY_BYTES: usize = 300;
/// How many records a commit deletes beyond the number that it adds.
const DELETES_EXTRA: usize = 16;
/// Maximum number of records that a sweep deletes.
const SWEEP_MAX: usize = 256;

/// The in-memory keyed state and deduplication index of a process. Shared by its instances; each
/// key belongs to one of them.
#[derive(Debug, Default)]
pub(crate) struct SavedState(Mutex<Saved>);

#[derive(Debug, Default)]
struct Saved {
    values: HashMap<Bytes, Bytes>,
    counted: HashMap<Fingerprint, Counted>,
    /// The callers' submissions that were counted before the last drained change, by source and number.
    former_paths: HashSet<(u64, u64)>,
    /// Whether the key of the current paths is known to exist.
    has_paths_key: bool,
    /// The records in the store, by name.
    records: Ledger<Stored>,
    /// The source and number that were settled last; most messages repeat them.
    settled: (u64, u64),
    timers: Timers,
}

#[derive(Debug)]
struct Stored {
    area: Area,
    members: Vec<Fingerprint>,
}

/// Where a deduplication record is stored, and so in which format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Area {
    Commits,
    /// What release 0.1 has stored. Marks are read and deleted, but never written.
    Marks,
}

/// The recorded result of a message that is already counted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Counted {
    With(Arc<Outcome>),
    /// The message's mark is corrupt. It is handled again for its outputs, and what it saves is
    /// discarded.
    OutputsUnknown,
    /// The message saw this value and changed nothing. It is handled again with that value, to
    /// reproduce its large outputs.
    Saw(Option<Bytes>),
    /// The handler must not see the message: see [`Timers::is_hidden`].
    Hidden,
    /// The id is new, but the caller's submission was counted here before the network changed. Nothing
    /// shows whether this message was, so the caller is told.
    OnFormerPath,
}

/// A change that is made in memory and is still to be committed.
#[derive(Debug)]
pub(super) struct Save {
    /// As in [`Changes`].
    value: Option<Option<Bytes>>,
    previous: Option<Option<Bytes>>,
    timers: Effects,
    /// The result to store in the deduplication record.
    counted: Counted,
    /// The change's share of a transaction, in bytes.
    size: usize,
    /// The approximate lasting growth of the store, in bytes. Excludes the deduplication record.
    growth: isize,
}

impl SavedState {
    /// Loads a process's saved state. Waits while a packed record is unreadable, since its messages
    /// would count twice.
    pub(crate) async fn load(store: &ProcessStore, ttl: Option<Duration>) -> Self {
        loop {
            let mut values = store.list("state").await;
            let timers = Listed::read(store, ttl).await;
            let marks = store.list(Area::Marks.name()).await;
            let commits = store.list(Area::Commits.name()).await;
            // The last commit of a predecessor in the same epoch can land between the reads. Other
            // shards keep committing.
            let own = format!("{:08x}", writer(store));
            let own = commits.entries.iter().filter(|it| it.suffix.starts_with(own.as_bytes()));
            if own.chain(&marks.entries).any(|it| it.modified > values.revision) {
                continue;
            }
            let paths = paths_key(&store.name.network);
            let paths = store.read(&paths, || store.client.get(&paths)).await.value;
            let mut saved = Saved::default();
            saved.load_marks(store, marks);
            if let Err(why) = saved.load_commits(store, commits, paths.map(|it| it.created)) {
                store.problems.note(ProblemKind::Corrupt, why);
                sleep(Duration::from_secs(1)).await;
                continue;
            }
            values.entries.retain(|it| store.owns(&it.suffix));
            saved.timers = Timers::load(store, ttl, timers, &values);
            saved.values = values.entries.into_iter().map(|it| (it.suffix, it.value)).collect();
            return Self(saved.into());
        }
    }

    /// Returns the recorded result if the message is a duplicate, and the value of its key.
    pub(super) fn read(&self, message: &Message) -> (Option<Counted>, Option<Bytes>) {
        let mut saved = self.0.lock();
        saved.settle(message.origin);
        if saved.timers.is_hidden(message) {
            return (Some(Counted::Hidden), None);
        }
        let is_former =
            saved.former_paths.contains(&(message.origin.source, message.origin.number));
        let counted = saved.counted.get(&message.id.into());
        let counted = counted.filter(|_| !planted(Mutation::CountedTwice)).cloned();
        if counted.is_none() && is_former {
            return (Some(Counted::OnFormerPath), None);
        }
        if let Some(Counted::Saw(value)) = &counted {
            return (counted.clone(), value.clone());
        }
        let is_live = !saved.timers.is_expired(&message.key, now_ms);
        (counted, saved.values.get(&message.key).filter(|_| is_live).cloned())
    }

    /// Applies a message's changes in memory, and returns what must be committed before any of its
    /// outputs is sent.
    ///
    /// # Errors
    /// Fails, without changing anything, if the changes or outputs exceed a limit.
    pub(super) fn save(
        &self,
        message: &Message,
        changes: Changes,
        mut outcome: Outcome,
    ) -> Result<(Arc<Outcome>, Option<Save>), Failure> {
        let (mut saved, key) = (self.0.lock(), &message.key);
        // A message that may have seen a value as expired deletes it, so that another clock cannot
        // revive it.
        let value = changes.value.or_else(|| saved.timers.is_expired(key, now_ms).then_some(None));
        let fires = saved.timers.fires(message);
        if value.is_none() && changes.timers.is_empty() && !fires {
            // A self-addressed message is never redelivered.
            if message.hops == 0 && saved.timers.is_hidden(message) {
                return Ok((outcome.into(), None));
            }
            if let Some(save) = saved.save_unchanged(message, &outcome) {
                return Ok((outcome.into(), Some(save)));
            }
        }
        let sizes = [value.iter().flatten().map(Bytes::len).sum(), outcome.size()];
        for (what, bytes) in ["its state", "its output"].into_iter().zip(sizes) {
            if bytes > BYTES_MAX {
                let why = format!("{what} has {bytes} bytes; with state it is at most {BYTES_MAX}");
                return Err(Failure::refuse(why));
            }
        }
        let mut timers = saved.timers.apply(message, changes.timers, &outcome.sent)?;
        let previous = value.as_ref().map(|value| {
            saved.timers.renew(key, value.is_some(), now_ms, &mut timers);
            saved.set(key, value.clone())
        });
        // Stored outputs are resent with ids derived from the stored data.
        outcome.sent.iter_mut().for_each(|it| it.id_data = None);
        let outcome = Arc::new(outcome);
        // A firing's outputs are in its timer's entry. Its record only shows the commit to a successor that is loading.
        let stored = if fires { Arc::default() } else { outcome.clone() };
        let counted = Counted::With(stored);
        saved.counted.insert(message.id.into(), counted.clone());
        let weight = |value: &Option<Option<Bytes>>| {
            value
                .iter()
                .flatten()
                .map(|it| ENTRY_BYTES + key.len() + it.len())
                .sum::<usize>()
                .cast_signed()
        };
        let growth =
            weight(&value) - weight(&previous) + timers.added() * ENTRY_BYTES.cast_signed();
        let size = key.len() + sizes[0] + if fires { 0 } else { sizes[1] } + timers.size();
        Ok((outcome, Some(Save { value, previous, timers, counted, size, growth })))
    }

    /// Undoes the newest save of a key.
    pub(super) fn roll_back(&self, message: &Message, save: Save) {
        let mut saved = self.0.lock();
        saved.counted.remove(&message.id.into());
        saved.timers.roll_back(&message.key, save.timers);
        if let Some(previous) = save.previous {
            saved.set(&message.key, previous);
        }
    }

    pub(super) fn timers<T>(&self, act: impl FnOnce(&mut Timers) -> T) -> T {
        act(&mut self.0.lock().timers)
    }

    /// Writes saves in one transaction, and deletes records that are no longer needed.
    ///
    /// # Errors
    /// Fails if the transaction exceeds a limit or a quota of the cluster. The saves stay in
    /// memory.
    async fn commit(&self, store: &ProcessStore, done: &[Done]) -> Result<(), Error> {
        let saves = || done.iter().filter_map(|it| Some((&it.work.message, it.save.as_ref()?)));
        let values: HashMap<_, _> =
            saves().filter_map(|(it, save)| Some((&it.key, save.value.as_ref()?))).collect();
        // In key order, the store's lookups share their paths.
        let mut values: Vec<_> = values.into_iter().collect();
        values.sort_unstable_by_key(|(key, _)| *key);
        let prefix = store.key("state") + "/";
        let mut changes: Vec<(Bytes, Option<Bytes>)> = values
            .into_iter()
            .map(|(key, value)| ([prefix.as_bytes(), key].concat().into(), value.clone()))
            .collect();
        changes.extend(Effects::changes(saves().map(|(_, save)| &save.timers), store));
        let records = packed_records(writer(store), saves());
        changes.extend(
            records.iter().map(|(name, record)| {
                (Area::Commits.key(store, *name).into(), Some(record.packed()))
            }),
        );
        let has_callers = records.iter().any(|(_, it)| !it.submissions.is_empty());
        if has_callers && !self.0.lock().has_paths_key {
            changes.push((paths_key(&store.name.network).into(), Some(Bytes::new())));
        }
        let forgotten = {
            let mut saved = self.0.lock();
            records.iter().for_each(|(name, record)| saved.track(*name, Area::Commits, record));
            saved.records.take_forgotten(records.len() + DELETES_EXTRA)
        };
        changes.extend(forgotten.iter().map(|(name, it)| (it.area.key(store, *name).into(), None)));
        let written = store.try_write("its state", |transaction| {
            changes.iter().fold(transaction, |it, (key, value)| match value {
                Some(value) => it.put(key.clone(), value.clone()),
                None => it.delete(key.clone()),
            })
        });
        written.await.inspect_err(|_| {
            let mut saved = self.0.lock();
            records.iter().for_each(|(name, _)| drop(saved.records.remove(*name)));
            saved.records.restore_forgotten(forgotten);
        })?;
        self.0.lock().has_paths_key |= has_callers;
        Ok(())
    }

    /// Deletes the records of finished messages. Normally a later message shows that they are settled, but none may come
    /// while a quota blocks the process.
    async fn sweep(&self, store: &ProcessStore) {
        let network = store.name.network.as_str();
        let prefix = network_key(&network, "position/");
        let positions = store.read(&prefix, || read_prefix(&store.client, &prefix)).await.entries;
        let origins = positions.iter().filter_map(|it| {
            Some(Origin::of_source(
                network,
                str::from_utf8(&it.suffix).ok()?,
                0,
                two_numbers(&it.value)?.0,
            ))
        });
        let forgotten = {
            let mut saved = self.0.lock();
            let own = saved.timers.next_origin();
            origins.chain([own]).for_each(|origin| saved.settle(origin));
            saved.records.take_forgotten(SWEEP_MAX)
        };
        let keys = || forgotten.iter().map(|(name, it)| it.area.key(store, *name));
        if !forgotten.is_empty()
            && store
                .write("its state", |it| keys().fold(it, |it, key| it.delete(key)))
                .await
                .is_err()
        {
            self.0.lock().records.restore_forgotten(forgotten);
        }
    }

    pub(crate) fn expire_callers(&self) {
        let Saved { records, counted, .. } = &mut *self.0.lock();
        records.expire(Instant::now(), |record| record.forget(counted));
    }
}

impl Saved {
    /// Records a message that changed nothing by the value that it saw. Returns `None` if its
    /// outputs should be stored as usual.
    fn save_unchanged(&mut self, message: &Message, outcome: &Outcome) -> Option<Save> {
        let bytes = Some(outcome.size()).filter(|it| *it > UNCHANGED_BYTES_MAX)?;
        let value = self.values.get(&message.key).cloned();
        let size = Some(value.as_ref().map_or(0, Bytes::len)).filter(|it| *it < bytes)?;
        let counted = Counted::Saw(value);
        self.counted.insert(message.id.into(), counted.clone());
        Some(Save {
            value: None,
            previous: None,
            timers: Effects::default(),
            counted,
            size,
            growth: 0,
        })
    }

    fn load_marks(&mut self, store: &ProcessStore, marks: Listing) {
        for entry in marks.entries {
            let id = MessageId::parse(&entry.suffix);
            if let Some((id, mark)) =
                id.and_then(|id| Some((id, Record::from_mark(id, &entry.value)?)))
            {
                self.load(id, Area::Marks, mark);
                continue;
            }
            let key = Area::Marks.key(store, entry.suffix.escape_ascii());
            let text = format!("the deduplication mark {key} is corrupt");
            store.problems.note(ProblemKind::Corrupt, text);
            if let Some(id) = id {
                // Its origin is unknown, so it expires like a caller's.
                let stored = Stored { area: Area::Marks, members: vec![id.into()] };
                self.records.insert(id, Origin::of_retry(0, 1), stored, Instant::now());
                self.counted.insert(id.into(), Counted::OutputsUnknown);
            }
        }
    }

    fn load_commits(
        &mut self,
        store: &ProcessStore,
        commits: Listing,
        paths_since: Option<Revision>,
    ) -> Result<(), String> {
        for entry in commits.entries {
            let found = MessageId::parse(&entry.suffix).zip(Record::from_packed(&entry.value));
            let (name, record) = found.ok_or_else(|| {
                let key = Area::Commits.key(store, entry.suffix.escape_ascii());
                format!(
                    "the deduplication record {key} is corrupt or of a newer release; delete it to continue, and its messages may count twice"
                )
            })?;
            if paths_since.is_none_or(|since| entry.modified < since) {
                let source = record.origin.source;
                self.former_paths.extend(record.submissions.iter().map(|number| (source, *number)));
            }
            self.load(name, Area::Commits, record);
        }
        Ok(())
    }

    fn load(&mut self, name: MessageId, area: Area, record: Record) {
        self.track(name, area, &record);
        self.counted.extend(record.members.into_iter().map(|(id, it)| (id, Counted::With(it))));
        self.counted.extend(record.seen.into_iter().map(|(id, it)| (id, Counted::Saw(it))));
    }

    fn track(&mut self, name: MessageId, area: Area, record: &Record) {
        let members =
            record.members.iter().map(|it| it.0).chain(record.seen.iter().map(|it| it.0)).collect();
        self.records.insert(name, record.origin, Stored { area, members }, Instant::now());
    }

    fn settle(&mut self, origin: Origin) {
        let settled = (origin.source, origin.settled);
        if std::mem::replace(&mut self.settled, settled) != settled {
            self.records.settle(origin, |record| record.forget(&mut self.counted));
        }
    }

    /// Sets or removes a value, and returns the previous one.
    fn set(&mut self, key: &Bytes, value: Option<Bytes>) -> Option<Bytes> {
        match (self.values.get_mut(key), value) {
            (Some(known), Some(value)) => Some(std::mem::replace(known, value)),
            // Copy the key: it is a slice that would keep its whole frame alive.
            (None, Some(value)) => self.values.insert(Bytes::copy_from_slice(key), value),
            (_, None) => self.values.remove(key),
        }
    }
}

impl Stored {
    fn forget(&self, counted: &mut HashMap<Fingerprint, Counted>) {
        self.members.iter().for_each(|id| drop(counted.remove(id)));
    }
}

impl Area {
    fn name(self) -> &'static str {
        match self {
            Self::Commits => "commits",
            Self::Marks => "marks",
        }
    }

    fn key(self, store: &ProcessStore, name: impl std::fmt::Display) -> String {
        format!("{}/{name}", store.key(self.name()))
    }
}

/// Builds the records of one commit, one for each origin, with their names. A name is `writer` followed by random bits.
fn packed_records<'a>(
    writer: u32,
    saves: impl Iterator<Item = (&'a Message, &'a Save)>,
) -> Vec<(MessageId, Record)> {
    let mut records = BTreeMap::new();
    for (message, save) in saves {
        let source = message.origin.source;
        let record = records.entry(source).or_insert_with(|| Record::new(source));
        match &save.counted {
            Counted::With(outcome) => record.add(message, outcome.clone()),
            Counted::Saw(value) => record.add_seen(message, value.clone()),
            Counted::OutputsUnknown | Counted::Hidden | Counted::OnFormerPath => {
                unreachable!("these are never saved")
            }
        }
    }
    let random = || MessageId(u128::from(writer) << 96 | rand::random::<u128>() >> 32);
    records.into_values().map(|record| (random(), record)).collect()
}

/// Returns a hash that distinguishes the shards of a process.
fn writer(store: &ProcessStore) -> u32 {
    (xxh3_64(store.name.process.as_str().as_bytes()) >> 32) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn message(id: u128, number: u64, settled: u64) -> Message {
        let origin = Origin { source: 1, number, settled };
        Message { id: MessageId(id), key: "k".into(), data: Bytes::new(), origin, hops: 1 }
    }

    fn save(
        state: &SavedState,
        message: &Message,
        value: Option<Bytes>,
        outcome: Outcome,
    ) -> Result<Save, Failure> {
        let changes = Changes { value: Some(value), ..Changes::default() };
        Ok(state.save(message, changes, outcome)?.1.unwrap())
    }

    #[test]
    fn a_message_is_known_until_the_newest_of_its_commit_is_settled() {
        let (state, messages) = (SavedState::default(), [message(1, 2, 0), message(2, 1, 0)]);
        assert_eq!(state.read(&messages[0]), (None, None));
        let outcome = Arc::new(Outcome { sent: Vec::new(), answer: Some("a".into()) });
        let save = |it| save(&state, it, Some("1".into()), (*outcome).clone()).unwrap();
        let saves = messages.each_ref().map(save);
        let [(name, record)] = &packed_records(7, messages.iter().zip(&saves))[..] else {
            panic!("one record for one source");
        };
        state.0.lock().track(*name, Area::Commits, record);
        let known = (Some(Counted::With(outcome.clone())), Some("1".into()));
        assert_eq!(state.read(&message(2, 1, 1)), known);
        #[cfg(feature = "mutations")]
        {
            quorate_core::store::mutation::plant(Some(Mutation::CountedTwice));
            let is_found = state.read(&messages[1]) != known;
            quorate_core::store::mutation::plant(None);
            assert!(is_found, "the planted fault is found by the line before it");
        }
        assert_eq!(state.read(&message(3, 3, 2)).0, None);
        assert!(state.0.lock().counted.is_empty(), "both are settled");
    }

    #[test]
    fn what_cannot_be_written_changes_nothing() {
        let state = SavedState::default();
        let save = |id, value| save(&state, &message(id, 1, 0), value, Outcome::default());
        let refused = save(1, Some(vec![0; BYTES_MAX + 1].into())).unwrap_err();
        assert!(refused.to_string().contains("its state has 1048577 bytes"), "{refused}");
        let (first, second) = (save(2, Some("1".into())).unwrap(), save(3, None).unwrap());
        assert_eq!(state.read(&message(4, 1, 0)), (None, None));
        state.roll_back(&message(3, 1, 0), second);
        assert_eq!(state.read(&message(3, 1, 0)), (None, Some("1".into())));
        state.roll_back(&message(2, 1, 0), first);
        assert_eq!(state.read(&message(2, 1, 0)), (None, None));
    }
}
