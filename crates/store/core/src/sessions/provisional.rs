//! Provisional session ids, with which a client uses a session in the same log entry that opens it.
//!
//! A session's id is the revision that opened it, so a client cannot know it in advance. Instead, the client makes up a
//! provisional id from a random number and the newest revision that it has seen. [`Command::OpenSessionOnce`] opens a session
//! for that id, and the request behind it can name the session by it.
//!
//! The state remembers the provisional ids with the highest revisions, also after their sessions have ended. Once it has had to
//! forget one, it refuses every unknown id that sorts before those that it still has.
//!
//! Invariant: a provisional id opens at most one session, however late or often its command arrives. So a write that is
//! deduplicated in that session is never applied again in another.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    allocations::grant::PoolCommand,
    base::{
        extensible::extensible,
        id::{RestoreEpoch, Revision, SessionId},
        key::{Key, Kind},
        level::WITH_PROVISIONAL_IDS,
    },
    sessions::apply::{exactly_once::expired, session},
    store::{
        apply::draft::Draft,
        command::{Command, Origin, Request},
        record::{Record, Versioned},
        rejection::Rejection,
        reply::Reply,
        state::State,
    },
};

/// How many provisional ids the state remembers. A first write can be retried until this many other clients have made theirs.
pub(crate) const REMEMBERED_MAX: usize = 4_096;

/// The bit that no real restore epoch has.
const PROVISIONAL: u64 = 1 << 63;

extensible! {
    /// What a provisional id stands for.
    pub struct ProvisionalId {
        /// The session that was opened for it. It may have ended.
        1 => session: Option<SessionId>, since WITH_PROVISIONAL_IDS;
    }
}

/// Returns the provisional id of a client that has seen revision `seen`.
#[must_use]
pub fn provisional_id(seen: Revision, random: u64) -> SessionId {
    SessionId { restore: RestoreEpoch(PROVISIONAL | random), revision: seen }
}

fn is_provisional(id: SessionId) -> bool {
    id.restore.get() & PROVISIONAL != 0
}

/// Keys sort by revision, so the oldest id is forgotten first.
fn key(id: SessionId) -> Key {
    let bytes = [id.revision.get().to_be_bytes(), id.restore.get().to_be_bytes()].concat();
    Key { kind: Kind::ProvisionalId, bytes: bytes.into() }
}

/// Opens the session of a provisional id, or returns the one that it has opened before.
pub(crate) fn open(
    draft: &mut Draft<'_>,
    provisional: SessionId,
    ttl_ms: u64,
    label: &str,
    origin: &Origin,
) -> Result<Reply, Rejection> {
    let state = draft.state();
    if !is_provisional(provisional) {
        return Err(Rejection::invalid("provisional", "the highest bit of `restore` must be set"));
    }
    if let Some(id) = state.opened_for(provisional) {
        let session = state.session(id).ok_or_else(|| expired(id))?;
        return Ok(Reply::OpenSession { id, ttl_ms: session.ttl_ms });
    }

    let is_full = state.provisional_ids.count() >= REMEMBERED_MAX;
    let may_be_forgotten = is_full && Some(key(provisional)) < state.oldest_provisional_id();
    // Ids from the future would displace all others.
    if may_be_forgotten || provisional.revision > state.revision() {
        return Err(expired(provisional));
    }
    session::open(draft, ttl_ms, label, origin)
}

/// Returns the request with the real id of its session, if it has a provisional one that is known.
pub(crate) fn resolve(state: &State, request: &Request) -> Option<Request> {
    if let Some(call) = request.call
        && let Some(session) = state.opened_for(call.session)
    {
        let mut resolved = request.clone();
        resolved.call.iter_mut().for_each(|call| call.session = session);
        return Some(resolved);
    }

    let Command::Pool(PoolCommand::Acquire(lease) | PoolCommand::AcquireFor(lease, _)) =
        &request.command
    else {
        return None;
    };
    let session = state.opened_for(lease.session)?;
    let mut resolved = request.clone();
    if let Command::Pool(PoolCommand::Acquire(lease) | PoolCommand::AcquireFor(lease, _)) =
        &mut resolved.command
    {
        lease.session = session;
    }
    Some(resolved)
}

impl State {
    /// Returns the session that a provisional id has opened. Any other id is returned as it is.
    pub(crate) fn real_session_id(&self, id: SessionId) -> SessionId {
        self.opened_for(id).unwrap_or(id)
    }

    fn opened_for(&self, provisional: SessionId) -> Option<SessionId> {
        if !is_provisional(provisional) {
            return None;
        }
        match self.provisional_ids.get(&key(provisional))? {
            Record::ProvisionalId(record) => record.session,
            _ => None,
        }
    }

    fn oldest_provisional_id(&self) -> Option<Key> {
        let all = Key { kind: Kind::ProvisionalId, bytes: Bytes::new() };
        self.provisional_ids.with_prefix(all).next().map(|(key, _)| key.clone())
    }

    /// Records that `provisional` has opened `session` at the current revision.
    pub(crate) fn remember_provisional_id(&mut self, provisional: SessionId, session: SessionId) {
        let value = Record::ProvisionalId(Arc::new(ProvisionalId { session: Some(session) }));
        let at = self.revision;
        let record = Versioned { created: at, modified: at, version: 1, value };
        self.provisional_ids.write(key(provisional), Some(Arc::new(record)));

        if self.provisional_ids.count() > REMEMBERED_MAX
            && let Some(oldest) = self.oldest_provisional_id()
        {
            self.provisional_ids.write(oldest, None);
        }
    }

    /// Adds a record from a checkpoint.
    pub(crate) fn restore_provisional_id(
        &mut self,
        key: &Key,
        record: &Arc<Versioned<Record>>,
    ) -> Result<(), String> {
        if key.bytes.len() != 16 || record.value.kind() != Kind::ProvisionalId {
            return Err("is no provisional session id".into());
        }
        self.provisional_ids.write(key.clone(), Some(Arc::clone(record)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Call, ClusterId, Identity, Level, Operation, Reason, Serial, Stamp, Transaction, apply,
        apply_request,
    };

    fn identity(restore: u64) -> Identity {
        Identity { cluster_id: ClusterId(1 + restore), restore_epoch: RestoreEpoch(restore) }
    }

    fn state() -> State {
        let mut state = State::new(identity(0));
        apply(&mut state, Stamp::at(0), &Command::RaiseLevel { to: Level::NEWEST });
        state
    }

    fn open(state: &mut State, provisional: SessionId) -> Result<SessionId, Reason> {
        let open = Command::OpenSessionOnce { provisional, ttl_ms: 5_000, label: String::new() };
        match apply(state, Stamp::at(0), &open).outcome.result {
            Ok(Reply::OpenSession { id, .. }) => Ok(id),
            Ok(reply) => panic!("{reply:?}"),
            Err(rejection) => Err(rejection.reason),
        }
    }

    /// Sends a client's first write with its opening. Returns how often it has been applied.
    fn first_write(state: &mut State, session: SessionId) -> u64 {
        let key = Key::entry("counter");
        let record = Record::Entry(Bytes::new().into());
        let put = Operation::Put { key: key.clone(), record, return_previous: false };
        let command =
            Command::Transaction(Transaction { success: vec![put], ..Default::default() });
        let call = Some(Call { session, serial: Serial(1), acknowledged: Serial(0), digest: 7 });

        let _ = open(state, session);
        apply_request(state, Stamp::at(0), &Request { call, ..command.into() });
        state.get(&key).map_or(0, |record| record.version)
    }

    #[test]
    fn a_first_write_is_applied_once_however_late_it_is_repeated() {
        let mut state = state();
        let provisional = provisional_id(state.revision(), 1);
        assert_eq!(first_write(&mut state, provisional), 1);
        assert_eq!(first_write(&mut state, provisional), 1);
        assert_eq!(state.sessions().len(), 1);
        assert_eq!(first_write(&mut state.clone().restored(identity(1)), provisional), 1);

        let id = open(&mut state, provisional).unwrap();
        apply(&mut state, Stamp::at(0), &Command::CloseSession { id });
        assert_eq!(open(&mut state, provisional), Err(Reason::SessionExpired));
        assert_eq!(first_write(&mut state, provisional), 1);

        for random in 0..REMEMBERED_MAX as u64 {
            let other = provisional_id(state.revision(), random);
            let id = open(&mut state, other).unwrap();
            apply(&mut state, Stamp::at(0), &Command::CloseSession { id });
        }
        assert_eq!(state.opened_for(provisional), None);
        assert_eq!(state.provisional_ids.count(), REMEMBERED_MAX);
        assert_eq!(first_write(&mut state, provisional), 1);
        state.check().unwrap();
    }

    #[test]
    fn only_a_provisional_id_from_the_past_opens_a_session() {
        let mut state = state();
        let future = provisional_id(state.revision().next(), 1);
        assert_eq!(open(&mut state, future), Err(Reason::SessionExpired));
        assert_eq!(open(&mut state, SessionId::LOWEST), Err(Reason::InvalidField));
        assert_eq!(state.sessions().len(), 0);
    }
}
