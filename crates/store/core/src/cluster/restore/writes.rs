//! The last write of data, which shows whether a cluster has data that another lacks.
//!
//! Data is what clients store: keys that are not bound to a session, networks, sets and their names, pools, roles, accounts and
//! settings. Sessions, locks, ownership, reports, expiries and autoscaling are not data.
//!
//! Invariant: a restore keeps the record, so it names an earlier cluster until the new one is written to.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    base::{
        extensible::extensible,
        id::{Revision, Term},
        key::{Key, Kind},
        level::{WITH_LAST_WRITE, WITH_SWITCHES},
    },
    keys::{expiry::ExpiryCommand, reserved::NETWORKS},
    registry::set::SetCommand,
    store::{
        command::Command,
        hash,
        record::{Record, Versioned},
        state::State,
    },
    streams::event::{Change, Event},
};

/// The key of the only record of its kind.
pub(crate) static KEY: Key = Key { kind: Kind::LastWrite, bytes: Bytes::from_static(&[0]) };

/// The labels under which the leader expires keys, and scales networks.
const LEADER: &str = "leader";
const SCALER: &str = "scaler";

extensible! {
    /// The position of a write in the history of a cluster and its predecessors.
    pub struct LastWrite {
        /// The restore epoch that the cluster which accepted it was founded with.
        1 => restore_epoch: u64, since WITH_LAST_WRITE;
        /// That cluster.
        2 => cluster_id: u64, since WITH_LAST_WRITE;
        /// The term of its log entry, or 0 if unknown. Uncommitted entries can have the revisions of committed ones.
        3 => term: u64, since WITH_LAST_WRITE;
        /// Its revision. 0: there is no data.
        4 => revision: u64, since WITH_LAST_WRITE;
        /// The number of writes up to this one, including those of the predecessors. Writes below feature level 12 are missing.
        5 => count: u64, since WITH_SWITCHES;
    }
}

/// Returns the last write of data.
///
/// A write below feature level 11 was not recorded. It is then searched in the history and in all records, and
/// attributed to the state's own cluster. That misses a deletion that has left the history.
#[must_use]
pub fn last_write(state: &State) -> LastWrite {
    if let Some(recorded) = &state.last_write {
        return recorded.clone();
    }

    let in_records = || {
        let data = state.records().filter(|(key, record)| is_data(key, &record.value));
        data.map(|(_, record)| record.modified).max()
    };
    let found = last_in_history(state).or_else(in_records);
    found.map(|revision| state.write_at(Term(0), revision)).unwrap_or_default()
}

fn last_in_history(state: &State) -> Option<Revision> {
    let revisions = state.history().oldest().get()..=state.revision().get();
    let events = revisions.rev().filter_map(|it| state.history().get(Revision(it)));
    let mut of_clients = events.filter(|it| ![LEADER, SCALER].contains(&&*it.origin.label));
    of_clients.find(|it| it.changes.iter().any(changes_data)).map(|it| it.revision)
}

fn changes_data(change: &Change) -> bool {
    change.current.iter().chain(&change.previous).any(|it| is_data(&change.key, &it.value))
}

fn is_data(key: &Key, record: &Record) -> bool {
    match key.kind {
        Kind::Entry => record.session().is_none() && !is_worker_report(&key.bytes),
        Kind::Network
        | Kind::Set
        | Kind::PartitionNeeds
        | Kind::Edge
        | Kind::Pool
        | Kind::PoolUnits
        | Kind::Role
        | Kind::Account
        | Kind::Setting => true,
        _ => false,
    }
}

/// Whether workers write this key even while they are idle: see `reserved`.
fn is_worker_report(key: &[u8]) -> bool {
    let below = key.strip_prefix(NETWORKS.as_bytes());
    let topic = below.and_then(|it| it.split(|byte| *byte == b'/').nth(1));
    matches!(topic, Some(b"problems" | b"status" | b"stopping"))
}

impl State {
    /// Records `event` as the last write, if it changed data.
    pub(crate) fn note_write(&mut self, term: Term, command: &Command, event: &Event) {
        let is_write = match command {
            Command::Expiry(ExpiryCommand::Expire)
            | Command::ScaleProcesses(_)
            | Command::Set(SetCommand::Convert(_)) => false,
            Command::ReshapeNetwork(_) if &*event.origin.label == SCALER => false,
            // The names of a set are stored only in its partitions.
            Command::Set(
                SetCommand::Change { .. } | SetCommand::Sync { .. } | SetCommand::Add { .. },
            ) => true,
            _ => event.changes.iter().any(changes_data),
        };
        if self.level >= WITH_LAST_WRITE && is_write {
            let mut write = self.write_at(term, event.revision);
            if self.level >= WITH_SWITCHES {
                write.count = self.last_write.as_ref().map_or(0, |last| last.count) + 1;
            }
            self.last_write = Some(write);
        }
    }

    /// Records a last write from below feature level 11, before a change that the search would take for a later one.
    pub(crate) fn keep_last_write(&mut self) {
        self.last_write = Some(last_write(self));
    }

    fn write_at(&self, term: Term, revision: Revision) -> LastWrite {
        LastWrite {
            restore_epoch: self.identity.restore_epoch.get(),
            cluster_id: self.identity.cluster_id.get(),
            term: term.get(),
            revision: revision.get(),
            count: 0,
        }
    }

    /// Returns the last write as a record. It is built on demand, so that a write allocates nothing for it.
    pub(crate) fn last_write_record(&self) -> Option<(Key, Arc<Versioned<Record>>)> {
        let write = self.last_write.clone()?;
        let at = Revision(write.revision);
        let value = Record::LastWrite(Arc::new(write));
        Some((KEY.clone(), Arc::new(Versioned { created: at, modified: at, version: 1, value })))
    }

    pub(crate) fn last_write_hash(&self) -> u64 {
        self.last_write_record().map_or(0, |(key, record)| hash::record(&key, &record))
    }

    /// Adds the record from a checkpoint.
    pub(crate) fn restore_last_write(&mut self, key: &Key, record: &Record) -> Result<(), String> {
        match record {
            Record::LastWrite(write) if *key == KEY => {
                self.last_write = Some(LastWrite::clone(write));
                Ok(())
            }
            _ => Err("is not the last write".into()),
        }
    }
}
