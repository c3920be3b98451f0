//! Finds the holders and waiters of locks and elections, for operators.
//!
//! The state has no record of a lock. A client queues by binding a key to its session, and the oldest key holds the lock:
//!
//! | client | its key | it waits for |
//! | --- | --- | --- |
//! | Quorate's | `LOCK/SESSION/NUMBER` | older keys of that form |
//! | etcd's | `LOCK/LEASE`, in hexadecimal | all older keys below `LOCK/` |
//!
//! `LOCK` can be any prefix. A search for all locks therefore starts from the keys that sessions hold, so that it does not visit
//! all keys. A search below a prefix reads only the keys there.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{
    base::{
        id::{Revision, SessionId},
        key::{Key, KeyRange, Kind},
    },
    keys::{etcd::lease_id, reserved::session_of_place},
    store::state::State,
};

/// Whose rules a contender follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recipe {
    /// Those of Quorate's clients.
    Quorate,
    /// Those of etcd's clients.
    Etcd,
}

/// A session's place in the queue of a lock or an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contender {
    /// The prefix of the queue's keys, with its last slash.
    pub queue: Bytes,
    /// The form of its key.
    pub recipe: Recipe,
    /// Its key.
    pub key: Bytes,
    /// The session that the key is bound to.
    pub session: SessionId,
    /// The revision at which it joined the queue.
    pub created: Revision,
    /// The number of keys that it waits for. The holder has 0.
    pub position: usize,
}

/// Returns the contenders of all queues that begin with `prefix`, in no particular order.
#[must_use]
pub fn contenders(state: &State, prefix: &Bytes) -> Vec<Contender> {
    let mut queues = BTreeMap::<_, Vec<Contender>>::new();
    for (session, key) in bound_entries(state, prefix) {
        if let Some(found) = contender(state, session, &key)
            && found.queue.starts_with(prefix)
        {
            queues.entry((found.queue.clone(), found.recipe)).or_default().push(found);
        }
    }

    for ((queue, recipe), members) in &mut queues {
        let mut arrivals: Vec<_> = match recipe {
            Recipe::Quorate => members.iter().map(|member| member.created).collect(),
            Recipe::Etcd => {
                let keys = KeyRange::Prefix(Kind::Entry, queue.clone());
                state.range(&keys).map(|(_, record)| record.created).collect()
            }
        };
        arrivals.sort_unstable();
        for member in members {
            member.position = arrivals.partition_point(|arrival| *arrival < member.created);
        }
    }
    queues.into_values().flatten().collect()
}

/// Returns the entries below `prefix` that are bound to a session.
fn bound_entries(state: &State, prefix: &Bytes) -> Vec<(SessionId, Key)> {
    if !prefix.is_empty() {
        let range = KeyRange::Prefix(Kind::Entry, prefix.clone());
        let entries = state.range(&range);
        return entries.filter_map(|(key, it)| Some((it.value.session()?, key.clone()))).collect();
    }

    let mut bound = Vec::new();
    for (session, _) in state.sessions_after(None) {
        let Some(held) = state.bound_to(session) else { continue };
        let entries = held.range(Key::entry("")..).take_while(|key| key.kind == Kind::Entry);
        bound.extend(entries.map(|key| (session, key.clone())));
    }
    bound
}

/// Returns the contender, without its position, if a key ends in the id of the session that holds it.
fn contender(state: &State, session: SessionId, key: &Key) -> Option<Contender> {
    let mut slashes = (0..key.bytes.len()).rev().filter(|at| key.bytes[*at] == b'/');
    let last = slashes.next()?;
    let (recipe, end) = if session_of_place(&key.bytes) == Some(session) {
        (Recipe::Quorate, slashes.next()?)
    } else if hexadecimal(&key.bytes[last + 1..]) == Some(lease_id(state, session)) {
        (Recipe::Etcd, last)
    } else {
        return None;
    };

    Some(Contender {
        queue: key.bytes.slice(..=end),
        recipe,
        key: key.bytes.clone(),
        session,
        created: state.get(key)?.created,
        position: 0,
    })
}

fn hexadecimal(digits: &[u8]) -> Option<i64> {
    i64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}
