//! The ownership policies that a set or a network chooses.

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        extensible::{Since, extensible},
        key::Key,
        level::{WITH_POLICIES, WITH_REPLICAS},
        name::Name,
    },
    keys::reserved::options_key,
    registry::{policy::timing::MEMORY_MS, set::Set, standbys::STANDBYS_MAX},
    store::{record::Entry, rejection::Rejection, state::State},
};

/// The longest restart grace, warm-up and release deadline.
pub const HOLD_MS_MAX: u64 = MEMORY_MS;

extensible! {
    /// How the partitions of a set or network change owners. Durations are from 1 ms to one hour.
    pub struct OwnershipOptions {
        /// How long a partition waits for an owner that has stopped or expired. None: it fails over at once.
        1 => restart_grace_ms: Option<u64>, since WITH_POLICIES;
        /// How long a planned move waits for its target to report ready. None: it does not wait.
        2 => warm_up_ms: Option<u64>, since WITH_POLICIES;
        /// How long an owner may take to release a partition before its session is evicted. None: unlimited.
        3 => release_deadline_ms: Option<u64>, since WITH_POLICIES;
        /// Whether the members of an anti-affinity group may share a zone.
        4 => spread: Spread, since WITH_POLICIES;
        /// How many other workers follow the owner of each partition, at most 4.
        5 => standbys: u32, since WITH_REPLICAS;
    }
}

/// How strictly an anti-affinity group is spread over zones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Spread {
    /// Members share a zone only if no other zone can take them.
    #[default]
    Preferred,
    /// A member stays unowned rather than share a zone.
    Required,
}

impl Since for Spread {}

impl OwnershipOptions {
    /// Returns the durations with their field names.
    pub(crate) fn durations(&self) -> [(&'static str, Option<u64>); 3] {
        [
            ("restart_grace_ms", self.restart_grace_ms),
            ("warm_up_ms", self.warm_up_ms),
            ("release_deadline_ms", self.release_deadline_ms),
        ]
    }

    /// Checks the bounds of a set's options.
    pub(crate) fn validate(&self) -> Result<(), Rejection> {
        for (field, ms) in self.durations() {
            if ms.is_some_and(|ms| !(1..=HOLD_MS_MAX).contains(&ms)) {
                let rule = format!("must be at most {HOLD_MS_MAX}, which is one hour");
                return Err(Rejection::invalid(format!("options.{field}"), rule));
            }
        }
        if self.standbys > STANDBYS_MAX {
            let rule = format!("must be at most {STANDBYS_MAX}");
            return Err(Rejection::invalid("options.standbys", rule));
        }
        Ok(())
    }
}

/// Returns the ownership options of a set or network. A network has them in an entry. Invalid ones, which only a direct write of the entry can store, count as
/// defaults.
#[must_use]
pub fn ownership_options(state: &State, network: &Name) -> OwnershipOptions {
    #[derive(Deserialize)]
    struct Part {
        ownership: OwnershipOptions,
    }
    if let Some(set) = state.value::<Set>(&Key::set(network)) {
        return set.ownership.clone();
    }
    let entry = state.value::<Entry>(&Key::entry(options_key(network)));
    let part = entry.and_then(|it| serde_json::from_slice::<Part>(&it.value).ok());
    let is_valid = |it: &OwnershipOptions| {
        it.durations().iter().flat_map(|(_, ms)| ms).all(|ms| (1..=HOLD_MS_MAX).contains(ms))
    };
    let options = part.map(|it| it.ownership).filter(is_valid);
    let options = options.filter(|_| state.level() >= WITH_POLICIES).unwrap_or_default();
    OwnershipOptions { standbys: options.standbys.min(STANDBYS_MAX), ..options }
}
