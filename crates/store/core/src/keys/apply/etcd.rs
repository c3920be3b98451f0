//! The commands of etcd's API: transactions, leases and compaction.

use bytes::Bytes;

use super::transaction::stored;
use crate::{
    base::{
        id::Revision,
        key::{Key, KeyRange, Kind},
        level::{WITH_KEPT_DEADLINES, WITH_LARGE_DELETES},
    },
    keys::etcd::{
        Budget, Compare, EtcdCommand, EtcdReply, Fault, KeyValue, LEASE_MARK, Op, Operand, Txn,
        grant_label, key_value, lease_id, select, session_of_lease,
    },
    sessions::apply::session,
    store::{
        apply::draft::Draft,
        command::Origin,
        record::{Entry, Record, Session},
        rejection::Rejection,
        size,
        state::State,
    },
    streams::event::Change,
};

/// The minimum and maximum lease TTL of etcd with its default timing, in seconds.
const TTL_SECONDS: (i64, i64) = (2, 9_000_000_000);
/// The largest event that checkpoints and peers are made for: the upper bound of `command_bytes_max`.
const EVENT_BYTES_MAX: u64 = 128 << 20;

pub(crate) fn run(
    draft: &mut Draft<'_>,
    command: &EtcdCommand,
    origin: &Origin,
) -> Result<EtcdReply, Rejection> {
    let state = draft.state();
    match command {
        EtcdCommand::Txn(txn) => Run { draft, origin, budget: Budget::of_write(state) }.txn(txn),
        EtcdCommand::Grant { id, ttl_seconds } => grant(draft, *id, *ttl_seconds, origin),
        // Compaction writes no record: the caller raises the history floor.
        EtcdCommand::Compact(to) if *to > state.revision() => Err(Fault::FutureRevision.into()),
        EtcdCommand::Compact(to) if *to <= state.floor() => Err(Fault::Compacted.into()),
        EtcdCommand::Compact(_) => Ok(EtcdReply::Compact),
    }
}

/// Runs a transaction that [only reads](Txn::only_reads), without going through the log.
///
/// # Errors
/// Fails if a revision is not available, or the response is too large.
pub fn read(state: &State, txn: &Txn) -> Result<EtcdReply, Rejection> {
    Run { draft: &mut Draft::new(state), origin: &Origin::default(), budget: Budget::of_read() }
        .txn(txn)
}

/// Returns whether the history can keep these changes. Deleted values count only against the limit
/// of storage, since most watchers do not receive them.
pub(crate) fn fits_history(state: &State, changes: &[Change]) -> bool {
    let deleted = changes.iter().filter(|it| it.current.is_none()).flat_map(|it| &it.previous);
    let deleted: u64 = deleted.map(|it| it.value.size()).sum();
    let bytes: u64 = changes.iter().map(size::change).sum();
    changes.len() as u64 <= state.settings().command_changes_max
        && bytes - deleted <= state.settings().command_bytes_max
        && bytes <= EVENT_BYTES_MAX
}

fn grant(
    draft: &mut Draft<'_>,
    id: i64,
    ttl_seconds: i64,
    origin: &Origin,
) -> Result<EtcdReply, Rejection> {
    if ttl_seconds > TTL_SECONDS.1 {
        return Err(Fault::TtlTooLarge.into());
    }
    let (state, label) = (draft.state(), grant_label(draft.state(), id)?);
    let shortest = state.settings().session_ttl_ms_min.div_ceil(1_000).cast_signed();
    let ttl_seconds = ttl_seconds.max(shortest).max(TTL_SECONDS.0);
    let owned = session::owned(ttl_seconds.cast_unsigned() * 1_000, &label, origin);
    let label = format!("{}{LEASE_MARK}", owned.label).into();
    let session = session::insert(draft, Session { label, ..owned })?;
    Ok(EtcdReply::Grant { id: if id == 0 { lease_id(state, session) } else { id }, ttl_seconds })
}

struct Run<'a, 'b> {
    draft: &'a mut Draft<'b>,
    origin: &'a Origin,
    budget: Budget,
}

impl Run<'_, '_> {
    fn txn(&mut self, txn: &Txn) -> Result<EtcdReply, Rejection> {
        let mut succeeded = true;
        for compare in &txn.compares {
            succeeded = succeeded && self.holds(compare)?;
        }
        let branch = if succeeded { &txn.success } else { &txn.failure };
        let replies = branch.iter().map(|op| self.execute(op)).collect::<Result<_, _>>()?;
        Ok(EtcdReply::Txn { succeeded, replies })
    }

    fn holds(&mut self, Compare { keys, relation, operand }: &Compare) -> Result<bool, Rejection> {
        let holds = |it: &KeyValue| {
            relation.holds(match operand {
                Operand::Version(version) => it.version.cast_signed().cmp(version),
                Operand::Created(revision) => it.created.get().cast_signed().cmp(revision),
                Operand::Modified(revision) => it.modified.get().cast_signed().cmp(revision),
                Operand::Value(value) => it.value.cmp(value),
                Operand::Lease(id) => it.lease.cmp(id),
            })
        };
        let (state, mut is_empty) = (self.draft.state(), true);
        for (key, record) in state.range(entries(keys)?) {
            self.budget.read(1)?;
            if !holds(&key_value(state, key, record)) {
                return Ok(false);
            }
            is_empty = false;
        }
        Ok(!is_empty || !matches!(operand, Operand::Value(_)) && holds(&KeyValue::default()))
    }

    fn execute(&mut self, op: &Op) -> Result<EtcdReply, Rejection> {
        let state = self.draft.state();
        let is_unlimited = state.level() >= WITH_LARGE_DELETES;
        if is_unlimited && let Op::Range(keys, _) | Op::Delete { keys, .. } = op {
            self.budget.revisit(self.draft.changes_in(keys).count())?;
        }
        match op {
            Op::Range(keys, selection) => {
                let revision = self.revision();
                select(self.draft, revision, entries(keys)?, selection, &mut self.budget)
            }
            Op::Put { key, value, lease, return_previous } => {
                let key = Key::entry(key.clone());
                let entry = self.entry(&key, value.as_ref(), *lease)?;
                super::delete::check_replacement(self.draft, &key, entry.session, &[])?;
                let previous = self.draft.get(&key).filter(|_| *return_previous);
                let previous =
                    previous.map(|it| self.budget.reply(state, (&key, it))).transpose()?;
                self.draft.put(&key, stored(&Record::Entry(entry)));
                // etcd's clients know a deadline only as a lease, so a put that keeps the lease keeps both.
                if lease.is_none()
                    && state.level() >= WITH_KEPT_DEADLINES
                    && let Some(deadline) = state.deadlines.of(&key)
                {
                    self.draft.deadlines.insert(key, deadline);
                }
                Ok(EtcdReply::Put { revision: self.revision(), previous })
            }
            Op::Delete { keys, return_previous } => {
                let mut previous = Vec::new();
                let deleted =
                    super::delete::run(self.draft, entries(keys)?, &[], |key, record| {
                        self.budget.read(usize::from(!is_unlimited))?;
                        if *return_previous {
                            previous.push(self.budget.reply(state, (key, record))?);
                        }
                        Ok(())
                    })?;
                let deleted = deleted.len() as u64;
                Ok(EtcdReply::Delete { revision: self.revision(), deleted, previous })
            }
            Op::Txn(nested) => self.txn(nested),
        }
    }

    /// Returns the entry that a put stores. A `value` or `lease` of `None` keeps that part of the
    /// current entry.
    fn entry(
        &self,
        key: &Key,
        value: Option<&Bytes>,
        lease: Option<i64>,
    ) -> Result<Entry, Rejection> {
        let state = self.draft.state();
        let present = || match self.draft.get(key).map(|it| &it.value) {
            Some(Record::Entry(entry)) => Ok(entry),
            _ => Err(Fault::KeyNotFound),
        };
        let value = value.map_or_else(|| present().map(|it| &it.value), Ok)?.clone();
        let session = match lease {
            None => present()?.session,
            Some(0) => None,
            Some(id) => Some(session_of_lease(state, id).ok_or(Fault::LeaseNotFound)?),
        };
        if let Some(session) = session {
            let account = self.origin.attribution().map(|who| who.account);
            state.owns_session(account.as_ref(), session)?;
        }
        Ok(Entry { value, session })
    }

    /// The store's revision if the transaction ended now.
    fn revision(&self) -> Revision {
        let before = self.draft.state().revision();
        if self.draft.changes().is_empty() { before } else { before.next() }
    }
}

fn entries(keys: &KeyRange) -> Result<&KeyRange, Rejection> {
    match keys.kind() {
        Kind::Entry => Ok(keys),
        _ => Err(Rejection::invalid("keys", "must be entries")),
    }
}
