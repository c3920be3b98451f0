//! Range reads, including reads at past revisions.

use std::{cmp::Ordering, sync::Arc};

use super::{EtcdReply, Fault, KeyValue, Selection, SortField, lease_id, page::Page};
use crate::{
    base::{
        id::Revision,
        key::{Key, KeyRange},
    },
    store::{
        apply::draft::Draft,
        history::gaps::oldest_in,
        record::{Record, Versioned},
        rejection::Rejection,
        size,
        state::State,
    },
    streams::watch::records_at,
};

pub(super) type Found<'a> = (&'a Key, &'a Arc<Versioned<Record>>);

/// Deletions are unlimited, but each later operation on their range walks over them again.
const REVISITS: (&str, u64) = ("changed keys that one transaction visits again", 50_000_000);

/// Counts what a request reads and returns against its limits, each of which has a name.
pub(crate) struct Budget {
    limits: [(&'static str, u64); 3],
    used: [u64; 3],
    /// Whether a past read is charged for every later change. That bounds the work of apply, by a
    /// rule that members of all releases share.
    counts_changes: bool,
}

impl Budget {
    /// Returns the budget of a transaction that goes through the log.
    pub(crate) fn of_write(state: &State) -> Self {
        let settings = state.settings();
        let reads = ("transaction_reads_max", settings.transaction_reads_max);
        Self {
            limits: [reads, ("reply_bytes_max", settings.reply_bytes_max), REVISITS],
            used: [0; 3],
            counts_changes: true,
        }
    }

    /// Returns the budget of a read that bypasses the log. It is large because clients expect whole
    /// ranges.
    pub(crate) fn of_read() -> Self {
        let limits = [
            ("keys read by one request", 100_000_000),
            ("bytes of one response", 1 << 30),
            REVISITS,
        ];
        Self { limits, used: [0; 3], counts_changes: false }
    }

    pub(crate) fn read(&mut self, records: usize) -> Result<(), Rejection> {
        self.spend(0, records as u64)
    }

    /// Like this many calls of `read(1)`. A rejection states the amount at which it happened, and members must agree on it.
    fn read_each(&mut self, records: u64) -> Result<(), Rejection> {
        let left = self.limits[0].1.saturating_sub(self.used[0]);
        self.spend(0, records.min(left + 1))
    }

    pub(crate) fn revisit(&mut self, keys: usize) -> Result<(), Rejection> {
        self.spend(2, keys as u64)
    }

    /// Converts an entry for the reply, and counts its size.
    pub(crate) fn reply(&mut self, state: &State, found: Found<'_>) -> Result<KeyValue, Rejection> {
        self.spend(1, size::keyed(found.0, &found.1.value))?;
        Ok(key_value(state, found.0, found.1))
    }

    fn spend(&mut self, which: usize, amount: u64) -> Result<(), Rejection> {
        self.used[which] += amount;
        let ((name, max), used) = (self.limits[which], self.used[which]);
        if used > max { Err(Rejection::limit("request", name, used, max)) } else { Ok(()) }
    }
}

/// Converts an entry to etcd's representation.
#[must_use]
pub fn key_value(state: &State, key: &Key, record: &Versioned<Record>) -> KeyValue {
    let Versioned { created, modified, version, .. } = *record;
    let lease = record.value.session().map_or(0, |session| lease_id(state, session));
    let value = value_of(record).cloned().unwrap_or_default();
    KeyValue { key: key.bytes.clone(), value, created, modified, version, lease }
}

/// The oldest revision at which a watch of any keys can start.
#[must_use]
pub fn oldest_start(state: &State) -> Revision {
    state.history.oldest().max(state.floor())
}

/// The oldest revision from which the history serves a watch of `keys`.
#[must_use]
pub fn oldest_start_in(state: &State, keys: &KeyRange) -> Revision {
    oldest_in(state, [keys.clone()]).max(state.floor())
}

/// Returns whether an explicit compaction refuses a watch from this revision, as in etcd, even if it would miss no change.
#[must_use]
pub fn is_compacted(state: &State, from: Revision) -> bool {
    from < state.floor()
}

/// Reads a range. `revision` is the store's revision.
pub(crate) fn select(
    draft: &Draft<'_>,
    revision: Revision,
    keys: &KeyRange,
    selection: &Selection,
    budget: &mut Budget,
) -> Result<EtcdReply, Rejection> {
    let state = draft.state();
    let past = selection.revision.map(|past| at(state, keys, past, budget)).transpose()?;
    let (count, mut kept) = match (Page::of(draft, keys, selection), past) {
        (Some(page), _) => {
            budget.read_each(page.count)?;
            (page.count, page.candidates(selection, limit(selection).saturating_add(1)))
        }
        (None, Some(past)) => filter(past, selection, budget)?,
        (None, None) => filter(draft.range(keys), selection, budget)?,
    };
    sort(&mut kept, selection);

    let limit = limit(selection);
    let more = kept.len() > limit;
    kept.truncate(limit);
    let mut found = Vec::with_capacity(kept.len());
    for (key, record) in kept {
        found.push(if selection.keys_only {
            budget.spend(1, size::len(&key.bytes))?;
            KeyValue { value: Default::default(), ..key_value(state, key, record) }
        } else {
            budget.reply(state, (key, record))?
        });
    }
    Ok(EtcdReply::Range { revision, found, count, more })
}

fn limit(selection: &Selection) -> usize {
    usize::try_from(selection.limit).ok().filter(|it| *it > 0).unwrap_or(usize::MAX)
}

/// Returns the count of all entries, and the selected ones in key order. Includes at least one
/// beyond the limit if there are that many.
fn filter<'a>(
    entries: impl Iterator<Item = Found<'a>>,
    selection: &Selection,
    budget: &mut Budget,
) -> Result<(u64, Vec<Found<'a>>), Rejection> {
    let enough =
        if selection.is_in_key_order() { limit(selection).saturating_add(1) } else { usize::MAX };
    let (mut count, mut kept) = (0, Vec::new());
    for (key, record) in entries {
        budget.read(1)?;
        count += 1;
        if !selection.count_only && kept.len() < enough && selection.selects(record) {
            kept.push((key, record));
        }
    }
    Ok((count, kept))
}

/// Sorts entries that are in key order. Ties stay in that order.
fn sort(entries: &mut [Found<'_>], selection: &Selection) {
    if selection.descends {
        entries.sort_by(|a, b| order(selection.sort, b, a));
    } else if !selection.is_in_key_order() {
        entries.sort_by(|a, b| order(selection.sort, a, b));
    }
}

fn order(field: SortField, (a_key, a): &Found<'_>, (b_key, b): &Found<'_>) -> Ordering {
    match field {
        SortField::Key => a_key.cmp(b_key),
        SortField::Version => a.version.cmp(&b.version),
        SortField::Created => a.created.cmp(&b.created),
        SortField::Modified => a.modified.cmp(&b.modified),
        SortField::Value => value_of(a).cmp(&value_of(b)),
    }
}

fn value_of(record: &Versioned<Record>) -> Option<&bytes::Bytes> {
    match &record.value {
        Record::Entry(entry) => Some(&entry.value),
        _ => None,
    }
}

/// The entries of a range as they were at a revision, in key order.
fn at<'a>(
    state: &'a State,
    keys: &'a KeyRange,
    revision: Revision,
    budget: &mut Budget,
) -> Result<impl Iterator<Item = Found<'a>> + use<'a>, Rejection> {
    if revision > state.revision {
        return Err(Fault::FutureRevision.into());
    }
    let records = records_at(state, keys, revision).filter(|_| revision >= state.floor());
    let records = records.ok_or(Fault::Compacted)?;
    if budget.counts_changes {
        state.history.from(revision.next()).try_for_each(|it| budget.read(it.changes.len()))?;
    }
    Ok(records)
}
