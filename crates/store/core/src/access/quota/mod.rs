//! Quotas: bounds on the bytes of the whole store and of the entries below a prefix.
//!
//! ```text
//! each voter reports its memory  --> the minimum    --> default store quota, default history size
//! each voter reports its disk    --> the majority's --> hard limit on store and history, overriding quotas
//! an administrator sets a quota  ---------------------> store quota, prefix quotas
//! ```
//!
//! Limits are records of the internal kind [`Kind::Quota`]. They take no revision and appear in no watch, so
//! a member's report is invisible to clients. Apply enforces them, so concurrent writers cannot overshoot.
//!
//! Invariants: usage follows from the records; a state without limits behaves as in earlier releases.

pub(crate) mod disk;
mod enforce;
pub(crate) mod facts;
pub(crate) mod shares;
#[cfg(test)]
mod tests;
mod usage;

use std::{iter, ops::Bound, sync::Arc};

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

pub(crate) use self::facts::QuotaId;
use self::{
    disk::DiskBudget,
    usage::{Class, Usage},
};
pub use self::{enforce::check_process_bytes, usage::record_bytes};
use crate::{
    access::AccountName,
    base::{
        id::{MemberId, Revision},
        key::{Key, KeyRange, Kind},
        name::Name,
    },
    sessions::requests::accounts::AccountUsage,
    store::{
        internal_records::InternalRecords,
        record::{Member, MemberState, Record, Versioned},
        rejection::Rejection,
        state::State,
    },
};

/// A member's baseline memory, regardless of its data: code, stacks, buffers and the allocator's
/// arenas.
const BASE_MEMORY_BYTES: u64 = 256 << 20;
/// The default store quota is the rest divided by this. A member needs a multiple of its data: overwritten
/// values that a checkpoint still holds, a second state while it installs a snapshot, the log, and heap
/// fragmentation.
const MEMORY_PER_STORE_BYTE: u64 = 8;
/// A member with hardly more than the base still gets a quota of its memory divided by this.
const MEMORY_PER_STORE_BYTE_MAX: u64 = 32;
/// Unless `history_bytes_max` is set, the history gets at most the smallest member's memory divided by this.
const MEMORY_PER_HISTORY_BYTE: u64 = 32;
/// The longest prefix, in bytes.
const PREFIX_BYTES_MAX: usize = 256;
/// Maximum number of prefix quotas.
const PREFIXES_MAX: u64 = 10_000;
/// The largest limit: 1 PiB. Sums of limits cannot overflow, and JSON represents them exactly.
const LIMIT_BYTES_MAX: u64 = 1 << 50;

/// The stored number of a limit or a report. `facts` gives it its meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaLimit(u64);

/// The payload of [`Command::SetQuota`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetQuota {
    id: QuotaId,
    bytes: Option<u64>,
}

/// A quota and its usage.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaUsage {
    /// The key prefix that the quota applies to. Empty for the whole store.
    pub prefix: String,
    /// Bytes in use, including the overhead of each record.
    pub used_bytes: u64,
    /// The quota in bytes. `None` if the store has no quota, because no member has reported its
    /// memory yet.
    pub bytes_max: Option<u64>,
    /// The member whose memory determines the quota. None: it was set explicitly.
    pub derived_from: Option<MemberId>,
}

/// The limits and the usage. A clone is cheap.
#[derive(Debug, Clone, Default)]
pub(crate) struct Quotas {
    pub(crate) records: InternalRecords,
    store_bytes_max: Option<u64>,
    floor: Revision,
    memory: OrdMap<MemberId, u64>,
    /// The smallest of `memory`.
    smallest: Option<(u64, MemberId)>,
    disks: OrdMap<MemberId, u64>,
    /// The one of `disks` that limits the store.
    disk: Option<DiskBudget>,
    smallest_disk: u64,
    backup_ms: Option<u64>,
    prefixes: OrdMap<Bytes, PrefixQuota>,
    /// The usage of all records, excluding cached replies.
    usage: Usage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PrefixQuota {
    bytes_max: u64,
    usage: Usage,
}

/// The store's quota and usage.
#[must_use]
pub fn store_quota(state: &State) -> QuotaUsage {
    let quotas = &state.quotas;
    let derived_from = quotas.smallest.filter(|_| quotas.store_bytes_max.is_none());
    QuotaUsage {
        prefix: String::new(),
        used_bytes: state.store_usage().total(),
        bytes_max: quotas.store_limit(),
        derived_from: derived_from.map(|(_, member)| member),
    }
}

/// The quotas of prefixes and their usage, in key order.
pub fn prefix_quotas(state: &State) -> impl Iterator<Item = QuotaUsage> {
    state.quotas.prefixes.iter().map(|(prefix, quota)| QuotaUsage {
        prefix: String::from_utf8_lossy(prefix).into_owned(),
        used_bytes: quota.usage.total(),
        bytes_max: Some(quota.bytes_max),
        derived_from: None,
    })
}

/// The bytes of each class in the store.
pub fn class_usage(state: &State) -> impl Iterator<Item = (&'static str, u64)> {
    let usage = state.store_usage();
    Class::ALL.into_iter().map(move |class| (class.name(), usage.bytes(class)))
}

/// The usage of each account that has a session, in name order.
pub fn account_usage(state: &State) -> impl Iterator<Item = (&AccountName, &AccountUsage)> {
    state.requests.accounts.iter()
}

/// Checks that a member with this much memory can hold the data. One that is about as large as the smallest voter
/// always passes, so a full cluster can replace its machines.
///
/// # Errors
/// Fails with a human-readable reason if the memory is too small.
pub fn check_memory(state: &State, memory: u64) -> Result<(), String> {
    let Some((smallest, _)) = state.quotas.smallest else { return Ok(()) };
    // An administrator who sets the quota has chosen a smaller margin.
    let capacity = state.quotas.store_bytes_max.map_or(default_quota(memory), |_| memory / 2);
    let used = state.store_usage().total();
    if used <= capacity || memory >= smallest - smallest / 8 {
        return Ok(());
    }
    let [memory, capacity, smallest] = [memory, capacity, smallest].map(|bytes| bytes >> 20);
    Err(format!(
        "its {memory} MiB of memory hold {capacity} MiB of data, but the store has {} MiB: give it \
         more memory (node.memory_bytes, or its container's limit); the smallest voter has \
         {smallest} MiB",
        used.div_ceil(1 << 20)
    ))
}

impl SetQuota {
    pub(crate) fn validate(&self, state: &State) -> Result<(), Rejection> {
        let Some(bytes) = self.bytes else { return Ok(()) };
        if !(1..=LIMIT_BYTES_MAX).contains(&bytes) {
            return Err(Rejection::invalid("bytes_max", format!("from 1 to {LIMIT_BYTES_MAX}")));
        }
        match &self.id {
            QuotaId::Store | QuotaId::Backup | QuotaId::Excluded(_) => Ok(()),
            QuotaId::Refusal(member) => {
                let unknown = DiskBudget { member: *member, bytes: DiskBudget::EXHAUSTED };
                let disk = state.quotas.disk.unwrap_or(unknown);
                Err(disk.exceeded(state.store_usage().total(), bytes))
            }
            QuotaId::Floor => Err(Rejection::invalid("id", "only a compaction raises the floor")),
            QuotaId::Prefix(prefix) => {
                if !(1..=PREFIX_BYTES_MAX).contains(&prefix.len())
                    || prefix.chars().any(char::is_control)
                {
                    let rule = format!("1 to {PREFIX_BYTES_MAX} bytes, without control characters");
                    return Err(Rejection::invalid("prefix", rule));
                }
                let prefixes = &state.quotas.prefixes;
                let count = prefixes.len() as u64 + 1;
                if count > PREFIXES_MAX && !prefixes.contains_key(prefix.as_bytes()) {
                    return Err(Rejection::limit("prefix", "prefix quotas", count, PREFIXES_MAX));
                }
                Ok(())
            }
            QuotaId::Memory(id) | QuotaId::Disk(id) | QuotaId::Presence(id) => {
                match state.value::<Member>(&Key::member(*id)) {
                    Some(member) if member.state == MemberState::Removed => {
                        Err(Rejection::invalid("id", "must not be a removed member"))
                    }
                    _ => Ok(()),
                }
            }
        }
    }
}

impl State {
    /// Stores or removes a validated limit.
    pub(crate) fn set_quota(&mut self, SetQuota { id, bytes }: &SetQuota) {
        let (at, limit) = (self.revision, bytes.map(QuotaLimit));
        let record =
            |it| Versioned { created: at, modified: at, version: 1, value: Record::Quota(it) };
        self.write_quota(id, limit.map(record).map(Arc::new));
    }

    /// The revision below which etcd's API serves nothing.
    pub(crate) fn floor(&self) -> Revision {
        self.quotas.floor
    }

    pub(crate) fn raise_floor(&mut self, to: Revision) {
        self.set_quota(&SetQuota { id: QuotaId::Floor, bytes: Some(to.get()) });
    }

    /// Adds a record from a checkpoint.
    pub(crate) fn restore_quota(
        &mut self,
        key: &Key,
        record: &Arc<Versioned<Record>>,
    ) -> Result<(), String> {
        let (Some(id), Record::Quota(limit)) = (key.id::<QuotaLimit>(), &record.value) else {
            return Err("is no quota".into());
        };
        if limit.0 > LIMIT_BYTES_MAX {
            return Err("is too large".into());
        }
        self.write_quota(&id, Some(Arc::clone(record)));
        Ok(())
    }

    /// Deletes all members' reports: a restored cluster has different members, and no backup yet.
    pub(crate) fn forget_reports(&mut self) {
        let all = self.quotas.records.with_prefix(Key { kind: Kind::Quota, bytes: Bytes::new() });
        let ids = all.filter_map(|(key, _)| key.id::<QuotaLimit>());
        let is_limit = |id: &_| matches!(id, QuotaId::Store | QuotaId::Prefix(_) | QuotaId::Floor);
        let reports: Vec<QuotaId> = ids.filter(|id| !is_limit(id)).collect();
        for id in reports {
            self.write_quota(&id, None);
        }
    }

    /// Deletes a member's reports.
    pub(crate) fn forget_member(&mut self, member: MemberId) {
        self.write_quota(&QuotaId::Memory(member), None);
        self.write_quota(&QuotaId::Disk(member), None);
        self.write_quota(&QuotaId::Presence(member), None);
    }

    fn write_quota(&mut self, id: &QuotaId, record: Option<Arc<Versioned<Record>>>) {
        let bytes = match record.as_deref() {
            Some(Versioned { value: Record::Quota(limit), .. }) => Some(limit.0),
            _ => None,
        };
        match (id, bytes) {
            (QuotaId::Floor, _) => self.quotas.floor = Revision(bytes.unwrap_or(0)),
            (QuotaId::Store, _) => self.quotas.store_bytes_max = bytes,
            (QuotaId::Memory(member), Some(bytes)) => _ = self.quotas.memory.insert(*member, bytes),
            (QuotaId::Memory(member), None) => _ = self.quotas.memory.remove(member),
            (QuotaId::Disk(member), Some(bytes)) => _ = self.quotas.disks.insert(*member, bytes),
            (QuotaId::Disk(member), None) => _ = self.quotas.disks.remove(member),
            (QuotaId::Backup, _) => self.quotas.backup_ms = bytes,
            (QuotaId::Refusal(_), _) => return,
            (QuotaId::Presence(_) | QuotaId::Excluded(_), _) => {}
            (QuotaId::Prefix(prefix), Some(bytes_max)) => {
                let prefix = Bytes::from(prefix.clone());
                let known = self.quotas.prefixes.get(&prefix).map(|quota| quota.usage);
                let usage = known.unwrap_or_else(|| self.count_prefix(&prefix));
                self.quotas.prefixes.insert(prefix, PrefixQuota { bytes_max, usage });
            }
            (QuotaId::Prefix(prefix), None) => _ = self.quotas.prefixes.remove(prefix.as_bytes()),
        }
        let (quotas, key) = (&mut self.quotas, Key::of::<QuotaLimit>(id));
        quotas.smallest = quotas.memory.iter().map(|(member, bytes)| (*bytes, *member)).min();
        quotas.smallest_disk = quotas.disks.values().copied().min().unwrap_or(0);
        quotas.disk = DiskBudget::of_majority(&quotas.disks);
        quotas.records.write(key, record);
    }

    /// The size to which the history is trimmed.
    pub(crate) fn history_bytes_max(&self) -> u64 {
        let setting = self.settings.history_bytes_max;
        let affordable = self.quotas.smallest.map(|(memory, _)| memory / MEMORY_PER_HISTORY_BYTE);
        let is_default = || {
            Name::new("history_bytes_max")
                .is_ok_and(|name| self.get(&Key::setting(&name)).is_none())
        };
        let bytes = affordable.filter(|bytes| *bytes < setting && is_default()).unwrap_or(setting);
        disk::disk_history_bytes_max(self).map_or(bytes, |max| bytes.min(max))
    }

    /// Returns whether the incrementally maintained usage matches the records.
    pub(crate) fn is_usage_counted(&self) -> bool {
        let mut prefixes = self.quotas.prefixes.iter();
        Usage::of_records(self.records()) + self.count_deadlines(&Bytes::new()) == self.quotas.usage
            && prefixes.all(|(prefix, quota)| self.count_prefix(prefix) == quota.usage)
            && self.count_accounts().iter().eq(account_usage(self))
    }

    fn count_accounts(&self) -> OrdMap<AccountName, AccountUsage> {
        let mut accounts = OrdMap::<_, AccountUsage>::new();
        for (id, session) in self.sessions_after(None) {
            let Some(owner) = session.attribution() else { continue };
            let usage = accounts.entry(owner.account).or_default();
            usage.sessions += 1;
            usage.reply_bytes = usage.reply_bytes.wrapping_add(self.requests.window(id).bytes);
        }
        accounts
    }

    fn count_prefix(&self, prefix: &Bytes) -> Usage {
        Usage::of_records(self.range(&KeyRange::Prefix(Kind::Entry, prefix.clone())))
            + self.count_deadlines(prefix)
    }

    fn count_deadlines(&self, prefix: &Bytes) -> Usage {
        Usage::of_deadlines(self.deadlines.keys_with_prefix(prefix).map(|_| 1).sum())
    }

    fn store_usage(&self) -> Usage {
        self.quotas.usage + Usage::of_replies(self.requests.bytes())
    }
}

impl Quotas {
    /// Updates the usage for a record that is created, changed or deleted.
    pub(crate) fn note(&mut self, key: &Key, before: Option<&Record>, after: Option<&Record>) {
        self.add(key, Usage::growth(key, before, after));
    }

    /// Updates the usage for an entry that gains (1) or loses (-1) its deadline.
    pub(crate) fn note_deadlines(&mut self, key: &Key, count: i64) {
        self.add(key, Usage::of_deadlines(count));
    }

    fn add(&mut self, key: &Key, growth: Usage) {
        self.usage += growth;
        let covering: Vec<Bytes> = self.covering(key).map(|(prefix, _)| prefix.clone()).collect();
        for prefix in covering {
            if let Some(quota) = self.prefixes.get_mut(&prefix) {
                quota.usage += growth;
            }
        }
    }

    fn store_limit(&self) -> Option<u64> {
        self.store_bytes_max.or(self.smallest.map(|(memory, _)| default_quota(memory)))
    }

    /// The prefix quotas that cover a key, longest first. Each step is one lookup that shortens the key.
    fn covering<'a>(&'a self, key: &Key) -> impl Iterator<Item = (&'a Bytes, &'a PrefixQuota)> {
        let is_covered = key.kind == Kind::Entry && !self.prefixes.is_empty();
        let mut rest: &[u8] = if is_covered { &key.bytes } else { &[] };
        iter::from_fn(move || {
            while !rest.is_empty() {
                let upto = (Bound::Unbounded, Bound::Included(rest));
                let (prefix, quota) = self.prefixes.range::<_, [u8]>(upto).next_back()?;
                let common = iter::zip(rest, prefix).take_while(|(a, b)| a == b).count();
                if common == prefix.len() {
                    rest = &rest[..common.saturating_sub(1)];
                    return Some((prefix, quota));
                }
                rest = &rest[..common];
            }
            None
        })
    }
}

fn default_quota(memory: u64) -> u64 {
    let spare = memory.saturating_sub(BASE_MEMORY_BYTES);
    (spare / MEMORY_PER_STORE_BYTE).max(memory / MEMORY_PER_STORE_BYTE_MAX)
}
