//! The leases that the former cluster had granted when it was restored or recovered.
//!
//! A holder that is cut off acts until its TTL ends, so the new cluster must not grant the same
//! thing before then. The restored state may be old, and need not know the lease at all:
//!
//! | lease | protection |
//! | --- | --- |
//! | a key bound to a known session | the key stays for that session's TTL ([`restored_with_keys`]) |
//! | a key that was bound later | no key is bound for [`Waits::locks_ms`] |
//! | a partition or allocation | none is granted for [`Waits::partitions_ms`] |
//!
//! Invariant: no session id of the former cluster is valid in the new one. Must not know how the
//! waits are timed.

use std::{collections::BTreeSet, sync::Arc};

use super::switch::awaited_ttl_ms;
use crate::{
    base::{
        id::{Revision, SessionId},
        key::{Key, Kind},
    },
    keys::{
        etcd::{EtcdCommand, Op, Txn, is_lease},
        expiry::transaction_of,
    },
    store::{
        command::{Command, Operation},
        record::{Entry, Record, Versioned, WorkerState},
        state::{Identity, State},
    },
    streams::event::Change,
};

/// The TTL assumed for sessions that the state does not know: the default of all clients.
pub const UNKNOWN_TTL_MS: u64 = 10_000;
/// One of etcd's leases with a longer TTL protects only its known keys. Such a lease expires data more often than it guards a
/// lock, and would delay every lock.
const LOCK_WAIT_MS_MAX: u64 = 60_000;

/// How long a new cluster delays its grants, in milliseconds from its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Waits {
    /// For keys that are bound to a session, such as locks and elections.
    pub locks_ms: u64,
    /// For partitions and allocations.
    pub partitions_ms: u64,
}

impl Waits {
    /// The waits for a state that may lack the former cluster's last writes. Any known session may
    /// have acquired more since, and others may have been opened.
    #[must_use]
    pub fn of_stale(state: &State) -> Self {
        let known = Self::of_complete(state);
        let sessions = state.sessions_after(None).map(|(_, session)| session);
        let lockers = sessions.filter(|it| !is_lease(it) || it.ttl_ms <= LOCK_WAIT_MS_MAX);
        let ttls = lockers.map(|it| it.ttl_ms);
        let locks_ms = ttls.fold(known.locks_ms.max(UNKNOWN_TTL_MS), u64::max);
        let workers = state.records_of(Kind::Worker).filter_map(|(_, it)| match &it.value {
            Record::Worker(worker) if worker.state == WorkerState::Active => worker.session,
            _ => None,
        });
        let owners_ms = known.partitions_ms.max(UNKNOWN_TTL_MS);
        let partitions_ms = workers.map(|id| ttl_ms(state, id)).fold(owners_ms, u64::max);
        Self { locks_ms, partitions_ms }
    }

    /// The waits for a state that has every write of the former cluster.
    #[must_use]
    pub fn of_complete(state: &State) -> Self {
        let held = state.records_of(Kind::Partition).chain(state.records_of(Kind::Allocation));
        let ttls = held.filter_map(|(_, it)| it.value.session()).map(|id| ttl_ms(state, id));
        let rival_ms = awaited_ttl_ms(state).unwrap_or(0);
        Self { locks_ms: rival_ms, partitions_ms: ttls.fold(rival_ms, u64::max) }
    }
}

/// Returns how long the holders of a cluster can act after it has stopped, in milliseconds. 0: it has opened no session since
/// revision `began`, so it has never had a holder. The cost is linear in the state and the history.
///
/// Any session may still take a lock before the cluster stops, so this is the time that a restore of the state would wait.
#[must_use]
pub fn holders_ttl_ms(state: &State, began: Revision) -> u64 {
    let opens_session = |it: &Change| it.key.kind == Kind::Session && it.previous.is_none();
    let mut events = (began.get()..state.revision().get())
        .map(|revision| state.history().get(Revision(revision).next()));
    if !events.any(|event| event.is_none_or(|event| event.changes.iter().any(opens_session))) {
        return 0;
    }

    let waits = Waits::of_stale(state);
    waits.locks_ms.max(waits.partitions_ms)
}

fn ttl_ms(state: &State, id: SessionId) -> u64 {
    state.session(id).map_or(0, |session| session.ttl_ms)
}

/// What a command grants to a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lease {
    /// A key that is bound to it.
    Key,
    /// A partition or an allocation.
    Partition,
}

impl Lease {
    /// Returns what `command` may grant, if anything.
    #[must_use]
    pub fn granted_by(command: &Command) -> Option<Self> {
        let binds = |it: &Operation| matches!(it, Operation::Put { record, .. } if record.session().is_some());
        match command {
            Command::AssignPartitions { .. } | Command::GrantAllocations { .. } => {
                Some(Self::Partition)
            }
            Command::Etcd(EtcdCommand::Txn(txn)) => attaches_lease(txn).then_some(Self::Key),
            _ => {
                let transaction = transaction_of(command)?;
                let mut operations = transaction.success.iter().chain(&transaction.failure);
                operations.any(binds).then_some(Self::Key)
            }
        }
    }
}

fn attaches_lease(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        Op::Put { lease, .. } => lease.is_some_and(|id| id != 0),
        Op::Txn(nested) => attaches_lease(nested),
        Op::Range(..) | Op::Delete { .. } => false,
    })
}

/// Returns whether any key is bound to a session.
#[must_use]
pub fn has_bound_keys(state: &State) -> bool {
    state.records_of(Kind::Entry).any(|(_, it)| it.value.session().is_some())
}

/// Like [`State::restored`], but keeps the keys that are bound to sessions. Each such session gets
/// an id of the new restore epoch and is evicted, so nobody renews it and it expires after its TTL.
#[must_use]
pub fn restored_with_keys(source: &State, identity: Identity) -> State {
    let mut state = source.clone().restored(identity);
    let mut insert = |key, record| state.replace(Change::new(key, Some(Arc::new(record)), None));
    let mut kept = BTreeSet::new();
    for (key, record) in source.records_of(Kind::Entry) {
        let Record::Entry(Entry { value, session: Some(former) }) = &record.value else { continue };
        let id = SessionId { restore: identity.restore_epoch, ..*former };
        if kept.insert(id)
            && let Some(session) = source.get(&Key::session(*former))
        {
            // A second version marks an eviction. It needs a revision after the opening, such as the key's.
            let (version, modified) = (2, record.modified);
            insert(Key::session(id), Versioned { version, modified, ..session.as_ref().clone() });
        }
        let value = Record::Entry(Entry { value: value.clone(), session: Some(id) });
        insert(key.clone(), Versioned { value, ..record.as_ref().clone() });
    }
    state
}
