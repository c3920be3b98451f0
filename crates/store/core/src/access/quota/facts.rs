//! Typed access to everything that is stored as a quota record.
//!
//! The released format is a [`QuotaId`] and one number, which began as a limit in bytes. It also carries a member's
//! presence, its exclusion and the time of the last backup. Code outside `quota` uses only the functions here. A new
//! fact gets a typed record instead.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{QuotaLimit, SetQuota};
use crate::{
    access::Area,
    base::{
        id::MemberId,
        key::Key,
        level::{Level, WITH_DISKS, WITH_PRESENCE, WITH_QUOTAS},
    },
    store::{command::Command, kind::RecordId, record::Record, state::State},
};

/// The subject of a limit or of a member's report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuotaId {
    /// The whole store. Overrides the default.
    Store,
    /// The entries whose keys start with this text.
    Prefix(String),
    /// The memory of a member, as it reported it.
    Memory(MemberId),
    /// The compaction floor of etcd's API. Its value is a revision, which compaction raises.
    Floor,
    /// The disk budget of a voter, as it reported it.
    Disk(MemberId),
    /// When the last complete backup was taken, in milliseconds since 1970.
    Backup,
    /// Never stored: stands in for a write of this size that this member's disk cannot take.
    Refusal(MemberId),
    /// A member's encoded [`Presence`].
    Presence(MemberId),
    /// A marker for a member that was permanently removed.
    Excluded(MemberId),
}

/// A member's last report about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// The member has stopped gracefully, or is about to.
    Stopped,
    /// The member has started with seeds and caught up. It may have crashed since.
    Running {
        /// The number of seeds in its configuration.
        seeds: u8,
        /// Whether the member is itself a seed.
        is_seed: bool,
        /// Whether the member has yet to finish its first start.
        is_new: bool,
    },
}

impl Presence {
    /// 1 is `Stopped`. Above that, bit 0 is `is_seed`, the next eight are `seeds`, and bit 9 is `is_new`.
    fn encode(self) -> u64 {
        let Self::Running { seeds, is_seed, is_new } = self else { return 1 };
        2 + (u64::from(is_seed) | u64::from(seeds) << 1 | u64::from(is_new) << 9)
    }

    fn decode(value: u64) -> Self {
        let Some(bits) = value.checked_sub(2) else { return Self::Stopped };
        let [seeds, is_new, ..] = (bits >> 1).to_le_bytes();
        Self::Running { seeds, is_seed: bits & 1 == 1, is_new: is_new & 1 == 1 }
    }
}

/// Returns a member's last report, or `None` if it has not reported.
#[must_use]
pub fn presence(state: &State, member: MemberId) -> Option<Presence> {
    value(state, &QuotaId::Presence(member)).map(Presence::decode)
}

/// The command that sets a member's report, or removes it.
#[must_use]
pub fn report_presence(member: MemberId, presence: Option<Presence>) -> Command {
    set_quota(QuotaId::Presence(member), presence.map(Presence::encode))
}

/// Whether a removed member's data directory may not join again.
#[must_use]
pub fn is_excluded(state: &State, member: MemberId) -> bool {
    value(state, &QuotaId::Excluded(member)).is_some()
}

/// Returns the command that sets or clears [`is_excluded`].
#[must_use]
pub fn exclude(member: MemberId, is_excluded: bool) -> Command {
    set_quota(QuotaId::Excluded(member), is_excluded.then_some(1))
}

/// Returns the command that sets or removes the quota of a prefix. The empty prefix is the whole store.
#[must_use]
pub fn limit_prefix(prefix: &str, bytes: Option<u64>) -> Command {
    set_quota(
        if prefix.is_empty() { QuotaId::Store } else { QuotaId::Prefix(prefix.into()) },
        bytes,
    )
}

/// Returns the command that sets or removes [`reported_memory`].
#[must_use]
pub fn report_memory(member: MemberId, bytes: Option<u64>) -> Command {
    set_quota(QuotaId::Memory(member), bytes)
}

/// Returns the command that sets or removes a member's disk budget.
#[must_use]
pub fn report_disk(member: MemberId, bytes: Option<u64>) -> Command {
    set_quota(QuotaId::Disk(member), bytes)
}

/// Returns the command that sets [`last_backup_ms`].
#[must_use]
pub fn report_backup(taken_ms: u64) -> Command {
    set_quota(QuotaId::Backup, Some(taken_ms))
}

/// Returns the command that stands in for a write that a member's disk cannot take. Apply rejects it.
#[must_use]
pub fn refuse_write(member: MemberId, bytes: u64) -> Command {
    set_quota(QuotaId::Refusal(member), Some(bytes))
}

/// The memory that a member has reported, in bytes.
#[must_use]
pub fn reported_memory(state: &State, member: MemberId) -> Option<u64> {
    state.quotas.memory.get(&member).copied()
}

/// When the last complete backup was taken, in milliseconds since 1970.
#[must_use]
pub fn last_backup_ms(state: &State) -> Option<u64> {
    state.quotas.backup_ms
}

impl SetQuota {
    /// Returns the prefix and its new limit, if this changes a quota. The store's prefix is empty.
    pub(crate) fn changed_limit(&self, state: &State) -> Option<(&str, Option<u64>)> {
        let prefix = match &self.id {
            QuotaId::Store => "",
            QuotaId::Prefix(prefix) => prefix,
            _ => return None,
        };
        (value(state, &self.id) != self.bytes).then_some((prefix, self.bytes))
    }

    /// Returns the area whose administrators may send this command.
    pub(crate) fn area(&self) -> Area {
        match self.id {
            QuotaId::Store | QuotaId::Prefix(_) | QuotaId::Floor => Area::Settings,
            _ => Area::Members,
        }
    }

    pub(crate) fn since(&self) -> Level {
        match self.id {
            QuotaId::Store | QuotaId::Prefix(_) | QuotaId::Memory(_) | QuotaId::Floor => {
                WITH_QUOTAS
            }
            QuotaId::Disk(_) | QuotaId::Backup | QuotaId::Refusal(_) => WITH_DISKS,
            QuotaId::Presence(_) | QuotaId::Excluded(_) => WITH_PRESENCE,
        }
    }
}

impl RecordId for QuotaId {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        match str::from_utf8(bytes).ok()?.split_once(':')? {
            ("store", "") => Some(Self::Store),
            ("floor", "") => Some(Self::Floor),
            ("prefix", prefix) if !prefix.is_empty() => Some(Self::Prefix(prefix.to_owned())),
            ("memory", member) => MemberId::parse(member).map(Self::Memory),
            ("disk", member) => MemberId::parse(member).map(Self::Disk),
            ("presence", member) => MemberId::parse(member).map(Self::Presence),
            ("excluded", member) => MemberId::parse(member).map(Self::Excluded),
            ("backup", "") => Some(Self::Backup),
            _ => None,
        }
    }

    fn to_key(&self) -> Bytes {
        match self {
            Self::Store => "store:".into(),
            Self::Floor => "floor:".into(),
            Self::Prefix(prefix) => format!("prefix:{prefix}").into(),
            Self::Memory(member) => format!("memory:{member}").into(),
            Self::Disk(member) => format!("disk:{member}").into(),
            Self::Presence(member) => format!("presence:{member}").into(),
            Self::Excluded(member) => format!("excluded:{member}").into(),
            Self::Backup => "backup:".into(),
            Self::Refusal(member) => format!("refusal:{member}").into(),
        }
    }
}

pub(super) fn set_quota(id: QuotaId, number: Option<u64>) -> Command {
    Command::SetQuota(SetQuota { id, bytes: number })
}

fn value(state: &State, id: &QuotaId) -> Option<u64> {
    match state.quotas.records.get(&Key::of::<QuotaLimit>(id))? {
        Record::Quota(limit) => Some(limit.0),
        _ => None,
    }
}
