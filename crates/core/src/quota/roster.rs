//! Member metadata other than addresses: which members are running, and which may not rejoin.
//!
//! These are internal records like the limits, so a restart takes no revision and appears in no watch.

use super::{QuotaId, QuotaLimit, default_quota, set_quota};
use crate::{
    command::Command, id::MemberId, key::Key, level::WITH_PRESENCE, record::Record, state::State,
};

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

/// Whether the feature level in force allows the records of this module.
#[must_use]
pub fn has_presences(state: &State) -> bool {
    state.level() >= WITH_PRESENCE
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

fn value(state: &State, id: &QuotaId) -> Option<u64> {
    match state.quotas.records.get(&Key::of::<QuotaLimit>(id))? {
        Record::Quota(limit) => Some(limit.0),
        _ => None,
    }
}
