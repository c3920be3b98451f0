//! How the workers of a set register, which is a format that releases and languages share.
//!
//! The name of a worker of `carts` begins with `carts.`. Its label `shards:carts` is the count that the set was created with, or
//! `named`. So a worker does not serve a later set of the same name that divides the work differently. A worker registers in the
//! same way whichever form its set is stored in.

use std::{borrow::Cow, collections::BTreeMap, net::SocketAddr};

use super::{SHARDS, Set, ShardSet, former, not_converted, shards};
use crate::{
    allocations::{apply::units, grant::Units, holding::counting_units, pool::RESOURCES_MAX},
    base::{
        id::SessionId,
        key::{Key, KeyRange, Kind},
        label,
        level::WITH_SETS,
        name::Name,
        resources::Resources,
    },
    registry::{
        component::{COMPONENT_LABEL, COMPONENT_VALUE, component_label},
        policy::WARM_UP_LABEL,
    },
    store::{
        command::RegisterWorker,
        kind::RecordValue as _,
        record::Worker,
        rejection::{Reason, Rejection},
        state::State,
    },
};

/// The label of a worker that follows resizes. No other worker serves a resized set.
pub const RESIZABLE_LABEL: (&str, &str) = ("quorate.resizable", "1");
/// The label of a worker that takes a shard's number from the partition's id. Those of 0.6.0 need the set to be a network.
pub const SETS_LABEL: (&str, &str) = ("quorate.sets", "1");

/// The value of [`SETS_LABEL`] if a worker offers CPU. Any other worker registers its number of shards as an amount of CPU, which is
/// all that a set can count while it is a network.
const OFFERS_CPU: &str = "2";

/// Leaves space for the labels with which a worker registers for its set.
const OWN_LABELS_MAX: usize = label::LABELS_MAX - 8;

pub(crate) const LABEL_PREFIX: &str = "shards:";
const NAMED: &str = "named";

/// What a worker of a set declares about itself.
#[derive(Debug, Clone, Default)]
pub struct WorkerOptions {
    /// What identifies it across restarts. `None` means its address.
    pub identity: Option<String>,
    /// The most shards that it can own.
    pub capacity: Option<u32>,
    /// Its label `zone`.
    pub zone: Option<String>,
    /// Whether it follows a resize.
    pub is_resizable: bool,
    /// Its own labels, which shards can require and drains can select.
    pub labels: BTreeMap<String, String>,
    /// The amounts of its own resources.
    pub resources: Resources,
    /// Its own resources whose units have names. Send them [with](RegisterWorker::with_units) the registration.
    pub units: Units,
}

impl ShardSet {
    /// Returns the registration of a worker that serves the set at `address`.
    ///
    /// # Errors
    /// Fails like [`worker_name`], and if the worker's own labels or resources are reserved or contradict each other.
    pub fn registration(
        &self,
        address: &str,
        options: &WorkerOptions,
        session: SessionId,
    ) -> Result<RegisterWorker, Rejection> {
        let component = (component_label(former::COMPONENT), COMPONENT_VALUE.to_owned());
        options.validate()?;
        let mut labels = options.labels.clone();
        labels.extend([self.label(), component]);

        let mut capacity = counting_units(options.resources.clone(), &options.units);
        let offers_cpu = capacity.iter().any(|(it, _)| it.as_str() == Resources::CPU_MILLIS);
        match options.capacity {
            Some(count) if offers_cpu => capacity.set(shards(), count.into()),
            Some(count) => capacity.add(&former::needs(count), 1),
            None => {}
        }
        let format = if offers_cpu { OFFERS_CPU } else { SETS_LABEL.1 };
        labels.insert(SETS_LABEL.0.to_owned(), format.to_owned());

        if let Some(zone) = &options.zone {
            labels.insert("zone".to_owned(), zone.clone());
        }
        if options.is_resizable {
            labels.insert(RESIZABLE_LABEL.0.to_owned(), RESIZABLE_LABEL.1.to_owned());
        }
        Ok(RegisterWorker {
            name: worker_name(&self.name, address, options)?,
            session,
            address: address.to_owned(),
            capacity,
            labels,
        })
    }

    /// Returns the prefix of the names of the set's workers.
    #[must_use]
    pub fn worker_prefix(&self) -> String {
        worker_prefix(&self.name)
    }

    /// Returns whether a worker has registered for this set, and not for a deleted one that was divided differently.
    #[must_use]
    pub fn is_served_by(&self, worker: &Worker) -> bool {
        match self.is_named {
            true => label_value(&self.name, &worker.labels) == Some(NAMED),
            false => initial_count(&self.name, &worker.labels) == Some(self.initial_count),
        }
    }

    /// Returns whether a worker can own the partitions of this set, once the set is a record.
    #[must_use]
    pub fn admits(&self, worker: &Worker) -> bool {
        self.is_served_by(worker)
            && knows_sets(worker)
            && (!self.is_resized || is_resizable(worker))
    }

    /// Returns the set's workers, with or without a session.
    pub fn workers<'a>(&self, state: &'a State) -> Vec<&'a Worker> {
        let names = KeyRange::Prefix(Kind::Worker, self.worker_prefix().into());
        let workers = state.range(&names).filter_map(|(key, _)| state.get(key));
        let workers = workers.filter_map(|record| Worker::of(&record.value));
        workers.filter(|worker| self.is_served_by(worker)).collect()
    }

    /// Counts the set's workers that have a session.
    #[must_use]
    pub fn running_workers(&self, state: &State) -> usize {
        let prefix = self.worker_prefix();
        let is_own = |(name, worker): &(Name, &Worker)| {
            name.as_str().starts_with(&prefix) && self.is_served_by(worker)
        };
        state.live_workers_of(&self.name).filter(is_own).count()
    }

    /// Returns the label that its workers have.
    pub(super) fn label(&self) -> (String, String) {
        let value = if self.is_named { NAMED.to_owned() } else { self.initial_count.to_string() };
        (shard_set_label(&self.name), value)
    }
}

impl WorkerOptions {
    /// Checks the worker's own labels and resources.
    ///
    /// # Errors
    /// Fails with the field `labels` or `resources`, and the rule that it breaks.
    pub fn validate(&self) -> Result<(), Rejection> {
        if self.labels.len() > OWN_LABELS_MAX {
            return Err(Rejection::invalid("labels", format!("at most {OWN_LABELS_MAX}")));
        }
        label::validate("labels", &self.labels)?;
        refuse_reserved_labels("labels", &self.labels)?;
        if let (Some(zone), Some(label)) = (&self.zone, self.labels.get("zone"))
            && zone != label
        {
            let rule = format!("must not have zone={label}, since the worker's zone is {zone}");
            return Err(Rejection::invalid("labels", rule));
        }

        if self.resources.len() + self.units.len() > RESOURCES_MAX {
            return Err(Rejection::invalid("resources", format!("at most {RESOURCES_MAX}")));
        }
        units::validate(&self.units, "resources", "worker")?;
        if self.resources.get(&shards()) > 0 || self.units.contains_key(&shards()) {
            let rule = format!("must not name {SHARDS}: give the worker a capacity instead");
            return Err(Rejection::invalid("resources", rule));
        }
        if let Some(both) = self.units.keys().find(|resource| self.resources.get(resource) > 0) {
            let rule = format!("must give {both} an amount or named units, and not both");
            return Err(Rejection::invalid("resources", rule));
        }
        Ok(())
    }
}

/// Rejects the labels with which workers say what they serve.
pub(crate) fn refuse_reserved_labels(
    field: &str,
    labels: &BTreeMap<String, String>,
) -> Result<(), Rejection> {
    for prefix in ["quorate.", LABEL_PREFIX, COMPONENT_LABEL] {
        if let Some(label) = labels.keys().find(|label| label.starts_with(prefix)) {
            let rule =
                format!("must not have {label}: names that begin with {prefix} are reserved");
            return Err(Rejection::invalid(field, rule));
        }
    }
    Ok(())
}

fn offers_cpu(worker: &Worker) -> bool {
    worker.labels.get(SETS_LABEL.0).is_some_and(|value| value == OFFERS_CPU)
}

/// Returns whether a worker follows resizes.
#[must_use]
pub fn is_resizable(worker: &Worker) -> bool {
    worker.labels.contains_key(RESIZABLE_LABEL.0)
}

/// Returns whether a worker can serve a set that is a record.
#[must_use]
pub fn knows_sets(worker: &Worker) -> bool {
    worker.labels.contains_key(SETS_LABEL.0)
}

/// Returns the set that a worker has registered for.
#[must_use]
pub fn set_of(worker: &Worker) -> Option<Name> {
    Name::new(worker.labels.keys().find_map(|label| label.strip_prefix(LABEL_PREFIX))?).ok()
}

/// Returns all sets for which a worker has a label. Only a program that registers by itself can have several.
pub fn sets_of(worker: &Worker) -> impl Iterator<Item = Name> {
    worker.labels.keys().filter_map(|label| Name::new(label.strip_prefix(LABEL_PREFIX)?).ok())
}

/// Returns whether a worker has registered for one set and for nothing else, as [`ShardSet::registration`] does.
#[must_use]
pub fn is_dedicated(worker: &Worker) -> bool {
    let with = |prefix: &'static str| {
        worker.labels.keys().filter_map(move |label| label.strip_prefix(prefix))
    };
    with(LABEL_PREFIX).count() == 1 && with(COMPONENT_LABEL).eq([former::COMPONENT])
}

/// Returns the record to store for a registration. Unless the worker's set is still a network, its capacity counts shards.
///
/// # Errors
/// Fails if the worker needs its set to be a network, and the set is a record.
pub(crate) fn registered(state: &State, worker: Worker) -> Result<Worker, Rejection> {
    let Some(set) = set_of(&worker).filter(|_| state.level() >= WITH_SETS) else {
        return Ok(worker);
    };
    if knows_sets(&worker) && former::find(state, &set).is_none() {
        return Ok(counting_shards(worker));
    }
    if offers_cpu(&worker) {
        return Err(not_converted(&set));
    }
    if state.value::<Set>(&Key::set(&set)).is_some() {
        let message = format!(
            "this worker cannot serve the shard set {set}, which is no longer stored as a network; upgrade its Quorate library"
        );
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    }
    Ok(worker)
}

/// Returns a worker whose capacity counts shards, in place of the unit in which it registers.
pub(crate) fn counting_shards(worker: Worker) -> Worker {
    if offers_cpu(&worker) {
        return worker;
    }
    let capacity = worker.capacity.iter().map(|(resource, amount)| match resource.as_str() {
        Resources::CPU_MILLIS => (shards(), (amount / former::NEED).max(1)),
        _ => (resource.clone(), amount),
    });
    Worker { capacity: capacity.collect(), ..worker }
}

/// Returns a worker as users see it. That of a set counts shards, and lacks the labels with which it has registered for the set.
#[must_use]
pub fn shown_worker(worker: &Worker) -> Cow<'_, Worker> {
    let Some(set) = set_of(worker) else { return Cow::Borrowed(worker) };
    let mut shown = counting_shards(worker.clone());
    for label in [
        &shard_set_label(&set),
        &component_label(former::COMPONENT),
        SETS_LABEL.0,
        RESIZABLE_LABEL.0,
        WARM_UP_LABEL.0,
    ] {
        shown.labels.remove(label);
    }
    Cow::Owned(shown)
}

/// Returns the name of the worker that serves `set` at `address`.
///
/// # Errors
/// Fails if nobody could reach the address, the identity is empty, or the capacity is 0.
pub fn worker_name(set: &Name, address: &str, options: &WorkerOptions) -> Result<Name, Rejection> {
    let is_wildcard = |at: SocketAddr| at.ip().is_unspecified() || at.port() == 0;
    if address.is_empty() || address.parse().is_ok_and(is_wildcard) {
        let rule =
            format!("cannot be {address:?}: give an address at which others reach this worker");
        return Err(Rejection::invalid("address", rule));
    }
    if options.identity.as_deref() == Some("") {
        return Err(Rejection::invalid("identity", "must not be empty"));
    }
    if options.capacity == Some(0) {
        return Err(Rejection::invalid("capacity", "must not be 0"));
    }

    let identity = options.identity.as_deref().unwrap_or(address);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let mut name = worker_prefix(set) + &identity.replace(|c| !is_plain(c), "-");
    // Only `host:port` is sure to stay distinct from other addresses.
    if name.len() > Name::LEN_MAX || !identity.replacen(':', "", 1).chars().all(is_plain) {
        let hash = format!("-{:08x}", crc32fast::hash(identity.as_bytes()));
        name.truncate(Name::LEN_MAX - hash.len());
        name.push_str(&hash);
    }
    Name::new(&name).map_err(|error| Rejection::invalid("identity", error.to_string()))
}

/// Returns the name of the label that a shard set requires of its workers.
#[must_use]
pub fn shard_set_label(set: &Name) -> String {
    format!("{LABEL_PREFIX}{set}")
}

/// Returns the count that a set was created with, from the labels of one of its workers.
#[must_use]
pub fn initial_count(set: &Name, labels: &BTreeMap<String, String>) -> Option<u32> {
    label_value(set, labels)?.parse().ok()
}

fn label_value<'a>(set: &Name, labels: &'a BTreeMap<String, String>) -> Option<&'a str> {
    let is_of_set = |label: &str| label.strip_prefix(LABEL_PREFIX) == Some(set.as_str());
    labels.iter().find(|(label, _)| is_of_set(label)).map(|(_, value)| value.as_str())
}

fn worker_prefix(set: &Name) -> String {
    format!("{set}.")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name_at(address: &str) -> Result<Name, Rejection> {
        worker_name(&Name::new("carts").unwrap(), address, &WorkerOptions::default())
    }

    #[test]
    fn different_addresses_are_different_workers() {
        assert_eq!(name_at("10.0.0.7:8080").unwrap().as_str(), "carts.10.0.0.7-8080");
        assert_ne!(name_at("[1::2:3]:80"), name_at("[1:2::3]:80"));
        assert_ne!(name_at("http://ä/"), name_at("http://ö/"));
        let long = "h".repeat(200);
        assert_ne!(name_at(&format!("{long}:1")), name_at(&format!("{long}:2")));
    }

    #[test]
    fn unusable_addresses_are_refused() {
        for address in ["", "0.0.0.0:8080", "[::]:8080", "10.0.0.7:0"] {
            assert_eq!(name_at(address).unwrap_err().field, "address");
        }
    }
}
