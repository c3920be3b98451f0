//! The deduplication state of each session: its window and its cached replies.
//!
//! It is stored separately from the other records because every request changes it: in small
//! dedicated maps, keyed by number instead of text. Checkpoints, backups, comparisons and the state
//! hash see it as records of the internal kinds, which sort after all others.
//!
//! Invariant: `count`, `sum` and `bytes` match that view as records.

pub(crate) mod accounts;

use std::sync::Arc;

use imbl::{OrdMap, ordmap::DiffItem};

use self::accounts::Accounts;
use crate::{
    base::{
        id::{Revision, Serial, SessionId},
        key::{Key, Kind, ReplyId, WindowId},
    },
    store::{
        hash,
        record::{KeptReply, Record, Versioned, Window},
    },
};

/// The deduplication state of all sessions. Clones are cheap and share structure.
#[derive(Debug, Clone, Default)]
pub(crate) struct Requests {
    lines: OrdMap<SessionId, SessionRequests>,
    count: usize,
    sum: u64,
    bytes: u64,
    pub(crate) accounts: Accounts,
}

/// The deduplication state of one session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct SessionRequests {
    window: Option<Stored<Window>>,
    replies: OrdMap<Serial, Stored<Arc<KeptReply>>>,
}

/// A value with the metadata of its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stored<T> {
    value: T,
    /// The state's revision when it was written.
    at: Revision,
    /// The hash of its record.
    hash: u64,
}

impl Requests {
    /// Returns the number of records.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// The sum of the records' hashes.
    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }

    /// Returns the accounted size of all sessions' cached replies.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// A session's window.
    pub(crate) fn window(&self, session: SessionId) -> Window {
        let window = self.lines.get(&session).and_then(|line| line.window);
        window.map_or_else(Window::default, |stored| stored.value)
    }

    /// Returns the cached reply for a sequence number.
    pub(crate) fn reply(&self, session: SessionId, serial: Serial) -> Option<&Arc<KeptReply>> {
        self.lines.get(&session)?.replies.get(&serial).map(|stored| &stored.value)
    }

    /// Returns a session's cached replies.
    pub(crate) fn replies(&self, session: SessionId) -> Vec<(Serial, Arc<KeptReply>)> {
        let replies = self.lines.get(&session).into_iter().flat_map(|line| &line.replies);
        replies.map(|(serial, stored)| (*serial, Arc::clone(&stored.value))).collect()
    }

    /// Caches a reply and stores the updated window.
    pub(crate) fn keep(
        &mut self,
        session: SessionId,
        serial: Serial,
        reply: KeptReply,
        window: Window,
        at: Revision,
    ) {
        let reply = Arc::new(reply);
        let hash = hash_of(at, Key::reply(session, serial), Record::Reply(Arc::clone(&reply)));
        let stored = Stored { value: reply, at, hash };
        let before = self.line(session).replies.insert(serial, stored);
        self.count += usize::from(before.is_none());
        self.sum = self.sum.wrapping_add(hash);
        self.sum = self.sum.wrapping_sub(before.map_or(0, |stored| stored.hash));
        self.set_window(session, window, at);
    }

    /// Drops the replies up to and including `upto`. Returns the updated window, whose size is
    /// reduced by `bytes_of` each dropped reply.
    pub(crate) fn acknowledge(
        &mut self,
        session: SessionId,
        upto: Serial,
        at: Revision,
        bytes_of: impl Fn(&KeptReply) -> u64,
    ) -> Window {
        let mut window = self.window(session);
        window.acknowledged = upto;
        let line = self.lines.entry(session).or_default();
        while let Some((serial, stored)) = line.replies.get_min().filter(|(next, _)| *next <= upto)
        {
            window.bytes = window.bytes.saturating_sub(bytes_of(&stored.value));
            self.sum = self.sum.wrapping_sub(stored.hash);
            self.count -= 1;
            let serial = *serial;
            line.replies.remove(&serial);
        }
        self.set_window(session, window, at);
        window
    }

    /// Drops a session's window and replies.
    pub(crate) fn forget(&mut self, session: SessionId) {
        let bytes = self.window(session).bytes;
        self.accounts.close(session, bytes);
        let Some(line) = self.lines.remove(&session) else { return };
        self.count -= line.count();
        self.bytes = self.bytes.wrapping_sub(bytes);
        self.sum = self.sum.wrapping_sub(line.sum());
    }

    fn set_window(&mut self, session: SessionId, window: Window, at: Revision) {
        let hash = hash::window(session, at, window);
        let stored = Stored { value: window, at, hash };
        let before = self.line(session).window.replace(stored);
        let bytes_before = before.map_or(0, |stored| stored.value.bytes);
        self.bytes = self.bytes.wrapping_add(window.bytes).wrapping_sub(bytes_before);
        self.accounts.resize(session, bytes_before, window.bytes);
        self.count += usize::from(before.is_none());
        self.sum = self.sum.wrapping_add(hash);
        self.sum = self.sum.wrapping_sub(before.map_or(0, |stored| stored.hash));
    }

    fn line(&mut self, session: SessionId) -> &mut SessionRequests {
        self.lines.entry(session).or_default()
    }

    /// Returns the windows and replies at or after a key, as records in key order.
    pub(crate) fn records_from(
        &self,
        start: &Key,
    ) -> impl Iterator<Item = (Key, Arc<Versioned<Record>>)> {
        let first = first_at(start);
        let (windows, replies) = match start.kind {
            Kind::Quota | Kind::Policy => (None, None),
            Kind::Reply => (None, Some(first)),
            Kind::Window => (Some(first.0), Some(LOWEST)),
            _ => (Some(LOWEST.0), Some(LOWEST)),
        };
        let windows = windows.into_iter().flat_map(|first| self.windows_from(first));
        let replies = replies.into_iter().flat_map(|first| self.replies_from(first));
        let start = start.clone();
        windows.chain(replies).skip_while(move |(key, _)| *key < start)
    }

    fn windows_from(
        &self,
        first: SessionId,
    ) -> impl Iterator<Item = (Key, Arc<Versioned<Record>>)> {
        self.lines.range(first..).filter_map(|(session, line)| {
            let stored = line.window?;
            Some((Key::window(*session), as_record(stored.at, Record::Window(stored.value))))
        })
    }

    fn replies_from(
        &self,
        (session, serial): (SessionId, Serial),
    ) -> impl Iterator<Item = (Key, Arc<Versioned<Record>>)> {
        self.lines.range(session..).flat_map(move |(id, line)| {
            let first = if *id == session { serial } else { Serial(0) };
            line.replies.range(first..).map(|(serial, stored)| {
                let record = Record::Reply(Arc::clone(&stored.value));
                (Key::reply(*id, *serial), as_record(stored.at, record))
            })
        })
    }

    /// Adds a record from a checkpoint. It must not be present already.
    ///
    /// # Errors
    /// Fails with the reason if the record is not a valid window or reply.
    pub(crate) fn restore(&mut self, key: &Key, record: &Versioned<Record>) -> Result<(), String> {
        let Versioned { created, modified, version, value } = record;
        let canonical = key_parts(key).ok_or("no key of its kind")?;
        if created != modified || *version != 1 {
            return Err("has revisions of its own".into());
        }
        let (at, hash) = (*modified, hash::record(key, record));
        match (value, canonical) {
            (Record::Window(window), (session, None)) => {
                self.line(session).window = Some(Stored { value: *window, at, hash });
                self.accounts.resize(session, 0, window.bytes);
                self.bytes = self.bytes.wrapping_add(window.bytes);
            }
            (Record::Reply(reply), (session, Some(serial))) => {
                let stored = Stored { value: Arc::clone(reply), at, hash };
                self.line(session).replies.insert(serial, stored);
            }
            _ => return Err(format!("holds a {}", value.kind())),
        }
        self.count += 1;
        self.sum = self.sum.wrapping_add(hash);
        Ok(())
    }

    /// Returns the keys that differ from `older`, in key order.
    pub(crate) fn changed_since(&self, older: &Self) -> Vec<Key> {
        let none = SessionRequests::default();
        let (mut windows, mut replies) = (Vec::new(), Vec::new());
        for item in older.lines.diff(&self.lines) {
            let (session, old, new) = match item {
                DiffItem::Add(session, new) => (*session, &none, new),
                DiffItem::Update { old: (session, old), new: (_, new) } => (*session, old, new),
                DiffItem::Remove(session, old) => (*session, old, &none),
            };
            if old.window != new.window {
                windows.push(Key::window(session));
            }
            replies.extend(old.replies.diff(&new.replies).map(|item| match item {
                DiffItem::Add(serial, _)
                | DiffItem::Update { new: (serial, _), .. }
                | DiffItem::Remove(serial, _) => Key::reply(session, *serial),
            }));
        }
        windows.append(&mut replies);
        windows
    }
}

impl SessionRequests {
    fn count(&self) -> usize {
        usize::from(self.window.is_some()) + self.replies.len()
    }

    fn sum(&self) -> u64 {
        let replies = self.replies.values().map(|stored| stored.hash);
        replies.chain(self.window.map(|stored| stored.hash)).fold(0, u64::wrapping_add)
    }
}

/// A lower bound for all sessions and sequence numbers.
const LOWEST: (SessionId, Serial) = (SessionId::LOWEST, Serial(0));

/// Wraps a value as a record written once at revision `at`.
fn as_record(at: Revision, value: Record) -> Arc<Versioned<Record>> {
    Arc::new(Versioned { created: at, modified: at, version: 1, value })
}

fn hash_of(at: Revision, key: Key, value: Record) -> u64 {
    hash::record(&key, &Versioned { created: at, modified: at, version: 1, value })
}

/// The session of a key, and the serial if it is a reply's.
fn key_parts(key: &Key) -> Option<(SessionId, Option<Serial>)> {
    let window = key.id::<Window>().map(|WindowId(session)| (session, None));
    let reply = |ReplyId { session, serial }| (session, Some(serial));
    window.or_else(|| key.id::<KeptReply>().map(reply))
}

/// Returns the first session and sequence number whose keys may be at or after `key`, which may
/// have any length.
fn first_at(key: &Key) -> (SessionId, Serial) {
    let mut bytes = [0; 24];
    let len = key.bytes.len().min(24);
    bytes[..len].copy_from_slice(&key.bytes[..len]);
    let session = SessionId::from_bytes(&bytes).unwrap_or(SessionId::LOWEST);
    let serial = bytes[16..].try_into().map_or(0, u64::from_be_bytes);
    (session, Serial(serial))
}

#[cfg(test)]
mod tests;
