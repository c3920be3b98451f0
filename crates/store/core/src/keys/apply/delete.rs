//! The deletion of a range of entries, which spares the keys that Quorate is using.
//!
//! For example, deleting every key must not give a held lock to the next waiter while its holder still runs. So a range
//! spares:
//!
//! - a place in the queue of a lock or election, which goes only by its own key or with its session;
//! - the keys of an existing network, unless the range lies within one area of it, such as `networks/words/state/`. That is
//!   how workers and the commands for state delete.
//!
//! A program that lists keys and deletes each must not break a lock either. So the place of a protected session goes only in a
//! transaction that is guarded by that session. So does a put that would detach it from that session: the lock would outlive its holder.
//! Other sessions may be those of clients that unlock without a guard.

use std::sync::Arc;

use crate::{
    access::permission::is_within,
    base::{
        id::SessionId,
        key::{Key, KeyRange, Kind},
        level::WITH_SPARED_KEYS,
    },
    keys::reserved::{NETWORKS, network_of_key, session_of_place},
    registry::set::definition_key,
    store::{
        apply::draft::Draft,
        command::Guard,
        record::{Record, Versioned},
        rejection::{Reason, Rejection},
        reply::KeyedRecord,
    },
};

/// Deletes the records of a range, and returns them as they were. `guards` are those of the transaction. `meter` is called before
/// each record, and can reject the command.
pub(super) fn run(
    draft: &mut Draft<'_>,
    range: &KeyRange,
    guards: &[Guard],
    mut meter: impl FnMut(&Key, &Arc<Versioned<Record>>) -> Result<(), Rejection>,
) -> Result<Vec<KeyedRecord>, Rejection> {
    let spares = draft.state().level() >= WITH_SPARED_KEYS
        && range.kind() == Kind::Entry
        && !matches!(range, KeyRange::Single(_));

    let (mut found, mut next) = (Vec::new(), Some(range.clone()));
    while let Some(rest) = next.take() {
        for (key, record) in draft.range(&rest).take_while(|(key, _)| range.contains(key)) {
            if spares && let Some(start) = end_of_spared_network(draft, range, key) {
                let (start, end) = (start.into(), bytes::Bytes::new());
                next = Some(KeyRange::Bounds { kind: Kind::Entry, start, end });
                break;
            }
            if let Some(session) = holder_of_place(key, &record.value) {
                if spares {
                    continue;
                }
                check_guarded(draft, key, session, guards)?;
            }
            meter(key, record)?;
            found.push((key.clone(), Arc::clone(record)));
        }
    }

    draft.reserve(found.len());
    for (key, _) in &found {
        draft.delete(key);
        draft.deadlines.remove(key);
    }
    Ok(found)
}

/// Checks that a put of an entry that is bound to `session` does not take a place away from its own session.
pub(super) fn check_replacement(
    draft: &Draft<'_>,
    key: &Key,
    session: Option<SessionId>,
    guards: &[Guard],
) -> Result<(), Rejection> {
    // Nearly all keys end here, without a lookup.
    let Some(holder) = session_of_place(&key.bytes).filter(|it| Some(*it) != session) else {
        return Ok(());
    };
    match draft.get(key).and_then(|stored| holder_of_place(key, &stored.value)) {
        Some(_) => check_guarded(draft, key, holder, guards),
        None => Ok(()),
    }
}

/// Returns the session that holds or awaits a lock with this key.
fn holder_of_place(key: &Key, record: &Record) -> Option<SessionId> {
    record.session().filter(|session| session_of_place(&key.bytes) == Some(*session))
}

/// Checks that a protected session's place is taken away in the name of that session. Old logs have no protected sessions.
fn check_guarded(
    draft: &Draft<'_>,
    place: &Key,
    session: SessionId,
    guards: &[Guard],
) -> Result<(), Rejection> {
    let is_protected = draft.state().policy(&session).is_some_and(|facts| facts.is_protected);
    if !is_protected || guards.contains(&Guard::Session(session)) {
        return Ok(());
    }

    let message = format!(
        "session {session} holds or awaits a lock with {}: release the lock, or evict the session",
        place.text()
    );
    Err(Rejection::new(Reason::PreconditionFailed, message))
}

/// Returns the first key after those of the network that `key` belongs to, if `range` must spare them.
fn end_of_spared_network(draft: &Draft<'_>, range: &KeyRange, key: &Key) -> Option<String> {
    let network = network_of_key(&key.bytes)?;
    draft.get(&definition_key(draft.state(), &network))?;
    let area = key.bytes.split_inclusive(|byte| *byte == b'/').take(3).map(<[u8]>::len).sum();
    let area = &key.bytes[..area];
    // `0` follows `/`.
    (!(area.ends_with(b"/") && is_within(range, area))).then(|| format!("{NETWORKS}{network}0"))
}
