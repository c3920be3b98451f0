//! The one check for room: whether another worker could be granted a partition now.
//!
//! An operator's move, pin, drain and cordon all ask it, and so does every planned move before its owner is asked to release.
//! The leader ranks the workers that pass, and apply checks its choice again.
//!
//! Invariant: a partition takes room on its owner until it is released, and on its target from the request to release it. So two
//! moves never count on the same room, and none counts on room that a failed save could keep occupied.
//!
//! It must not know which worker is best, or whether a load will succeed.

use std::{cell::OnceCell, collections::BTreeMap, fmt};

use super::{
    apply::ownership::lacks,
    component::{Declarers, components, lacked_component, names_components},
    labels::serves,
    policy::{PolicyCommand, has_announced_stop, keeps_serving, of_partition, reserved_against},
    set::former,
    standbys::promotable,
    unsettled::{moving_partitions, owned_by},
};
use crate::{
    access::{Need, Right},
    allocations::{
        holding::records_of_grant,
        needs::{Needs, limit_on},
        sums::Sums,
    },
    base::{
        key::{Key, KeyRange, PartitionId},
        level::{WITH_ROOM, too_low},
        name::Name,
        resources::Resources,
    },
    registry::options::{Spread, ownership_options},
    store::{
        record::{Network, Owner, Partition, PartitionState, Worker, WorkerState},
        rejection::Rejection,
        size,
        state::State,
    },
};

/// What the workers of one state have left, after the moves that have begun.
#[derive(Debug, Clone)]
pub struct Room<'a> {
    state: &'a State,
    /// The worker that each moving partition counts on.
    reserved: BTreeMap<PartitionId, Name>,
    /// Invariant: the sums of `reserved`, by worker, and the demand from [`Self::reserve_with`].
    arrivals: BTreeMap<Name, Arrivals>,
    /// By network, once one of its grouped partitions was checked.
    groups: BTreeMap<Name, Groups>,
    /// The active workers of each fleet, once it was searched.
    active: BTreeMap<Fleet, OnceCell<Candidates<'a>>>,
    /// Active workers that are treated as drained.
    drained: &'a [Name],
    declarers: OnceCell<Declarers<'a>>,
}

type Candidates<'a> = Vec<(Name, &'a Worker)>;

/// The workers among which a partition's next owner must be.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Fleet {
    /// Those of a set that is a record.
    Set(Name),
    /// Those that are dedicated to no set.
    Shared,
    All,
}

#[derive(Debug, Clone, Default)]
struct Arrivals {
    count: u64,
    demand: Sums,
    /// What they and their grants add to the records of the worker's session.
    records: u64,
    bytes: u64,
}

/// The anti-affinity groups of a network.
#[derive(Debug, Clone)]
struct Groups {
    members: BTreeMap<Name, Vec<PartitionId>>,
    needs_zones: bool,
}

/// A partition that looks for a worker.
struct Seeker<'a> {
    id: PartitionId,
    partition: &'a Partition,
    network: Option<&'a Network>,
    fleet: Fleet,
    /// The other members of its groups, each with a worker that it is on or moves to.
    rivals: Vec<(PartitionId, Name)>,
    needs_zone: bool,
}

/// Why a worker has no room for a partition. It prints as the rest of a sentence about the worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lack {
    /// It is not active, or lacks a label or a permission.
    Suitability,
    /// It does not declare this component.
    Component(String),
    /// This member of the partition's groups is in the way.
    Distance(PartitionId),
    /// It has too little of this resource left.
    Resource(Name),
    /// A pin keeps the worker for this partition.
    Reserved(PartitionId),
    /// The setting that limits it.
    Limit(&'static str),
}

impl<'a> Room<'a> {
    /// Counts the moves to a named worker that have begun.
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        let mut room = Self {
            state,
            reserved: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            groups: BTreeMap::new(),
            active: BTreeMap::new(),
            drained: &[],
            declarers: OnceCell::new(),
        };
        room.reserve_targets(|partition| partition.state != PartitionState::Assigned);
        room
    }

    /// Also counts the moves that wait for a warm-up or the gate.
    #[must_use]
    pub(crate) fn with_queued(mut self) -> Self {
        self.reserve_targets(|partition| partition.state == PartitionState::Assigned);
        self
    }

    /// Also counts the partitions that are being released without a target, each on the first worker that has room. The leader
    /// may choose another, so this suits only the question whether any worker has room.
    #[must_use]
    pub fn with_untargeted(mut self) -> Self {
        for (key, _, partition) in moving_partitions(self.state) {
            if partition.state == PartitionState::Releasing
                && partition.target.is_none()
                && let Some(id) = key.as_partition()
            {
                self.reserve_anywhere(&id);
            }
        }
        self
    }

    /// Returns whether a worker is active, and has room for a partition that it does not own.
    pub fn fits(&mut self, id: &PartitionId, worker: &Name) -> bool {
        self.lack(id, worker).is_none()
    }

    /// Like [`Self::fits`], with the reason why not.
    pub fn lack(&mut self, id: &PartitionId, name: &Name) -> Option<Lack> {
        let worker = self.state.worker(name).filter(|worker| worker.state == WorkerState::Active);
        match (self.seeker(id), worker) {
            (Some(seeker), Some(worker)) => self.lack_on(&seeker, name, worker),
            _ => Some(Lack::Suitability),
        }
    }

    /// Returns the first worker other than the owner that has room for a partition.
    pub fn first_fit(&mut self, id: &PartitionId) -> Option<Name> {
        let seeker = self.seeker(id)?;
        self.fitting(&seeker).next().cloned()
    }

    /// Like [`Self::lack`], for a shard once it is released and has these needs. The worker may be its owner.
    pub fn lack_with(&mut self, id: &PartitionId, needs: &Needs, name: &Name) -> Option<Lack> {
        let worker = self.state.worker(name).filter(|worker| worker.state == WorkerState::Active);
        let (Some(seeker), Some(worker)) = (self.seeker(id), worker) else {
            return Some(Lack::Suitability);
        };

        let demand = added_on(seeker.partition, needs, name);
        let partition = Partition { demand, ..needs.recorded_in(seeker.partition.clone()) };
        let lack = self.lack_on(&Seeker { partition: &partition, ..seeker }, name, worker);
        // Its owner gets no more partitions than it has.
        lack.filter(|lack| !matches!(lack, Lack::Limit(_)) || !is_owner(&partition, name))
    }

    /// Counts on `worker` what a shard will add there once it has these needs.
    pub fn reserve_with(&mut self, id: &PartitionId, needs: &Needs, worker: &Name) {
        let Some(partition) = self.state.partition(id) else { return };
        let arrivals = self.arrivals.entry(worker.clone()).or_default();
        arrivals.demand.add(&added_on(partition, needs, worker));
    }

    /// Returns the workers that may take over a partition of a drained worker. If it has ready standbys, only those may.
    pub fn takers(&mut self, id: &PartitionId, count_max: usize) -> Vec<Name> {
        let Some(seeker) = self.seeker(id) else { return Vec::new() };
        let ready = promotable(self.state, id);
        let takers = self.fitting(&seeker).filter(|name| ready.is_empty() || ready.contains(name));
        takers.take(count_max).cloned().collect()
    }

    /// Returns whether a partition's planned move from an active owner lacks room on its target.
    pub fn blocks_move(&mut self, id: &PartitionId) -> bool {
        let state = self.state;
        let Some(partition) = state.partition(id) else { return false };
        let Some(target) = &partition.target else { return false };
        let owner = partition.owner.as_ref().and_then(|owner| state.worker(&owner.worker));

        state.level() >= WITH_ROOM
            && partition.state == PartitionState::Assigned
            && owner.is_some_and(|worker| worker.state == WorkerState::Active)
            && !self.fits(id, target)
    }

    /// Returns the drained worker that takes an unowned partition back, because the room for which it was released is gone.
    pub fn fallback(&mut self, id: &PartitionId) -> Option<Owner> {
        let state = self.state;
        let name = of_partition(state, id)?.fallback.as_ref()?;
        let worker = state.worker(name).filter(|worker| keeps_serving(state, worker))?;
        let seeker = self.seeker(id)?;

        if self.fitting(&seeker).next().is_some() || self.lack_on(&seeker, name, worker).is_some() {
            return None;
        }
        Some(Owner { worker: name.clone(), session: worker.session? })
    }

    /// Counts a partition on `worker`, instead of any earlier target.
    pub fn reserve(&mut self, id: &PartitionId, worker: &Name) {
        let Some(partition) = self.state.partition(id) else { return };
        let records = records_of_grant(self.state, id);

        if let Some(earlier) = self.reserved.insert(id.clone(), worker.clone()) {
            let bytes = self.bytes(id, partition, &earlier);
            let arrivals = self.arrivals.entry(earlier).or_default();
            arrivals.count -= 1;
            arrivals.records -= records;
            arrivals.demand.remove(&partition.demand);
            arrivals.bytes -= bytes;
        }

        let bytes = self.bytes(id, partition, worker);
        let arrivals = self.arrivals.entry(worker.clone()).or_default();
        arrivals.count += 1;
        arrivals.records += records;
        arrivals.demand.add(&partition.demand);
        arrivals.bytes += bytes;
    }

    /// Counts a partition on the first worker that has room. Returns false if none has.
    pub fn reserve_anywhere(&mut self, id: &PartitionId) -> bool {
        let Some(worker) = self.first_fit(id) else { return false };
        self.reserve(id, &worker);
        true
    }

    fn reserve_targets(&mut self, counts: fn(&Partition) -> bool) {
        for (key, _, partition) in moving_partitions(self.state) {
            if counts(partition)
                && let Some(target) = &partition.target
                && let Some(id) = key.as_partition()
            {
                self.reserve(&id, target);
            }
        }
    }

    fn seeker(&mut self, id: &PartitionId) -> Option<Seeker<'a>> {
        let state = self.state;
        let partition: &Partition = state.partition(id)?;
        let network = state.value::<Network>(&Key::network(&id.network));
        let is_dataflow = |network: &Network| {
            components(&network.spec, &partition.processes).any(|used| used != former::COMPONENT)
        };
        let fleet = match network {
            Some(network) if is_dataflow(network) => Fleet::Shared,
            None if state.get(&Key::set(&id.network)).is_some() => Fleet::Set(id.network.clone()),
            _ => Fleet::All,
        };
        self.active.entry(fleet.clone()).or_default();

        let mut seeker = Seeker {
            id: id.clone(),
            partition,
            network,
            fleet,
            rivals: Vec::new(),
            needs_zone: false,
        };
        if partition.apart.is_empty() {
            return Some(seeker);
        }

        let known = self.groups.entry(id.network.clone());
        let groups = known.or_insert_with(|| Groups::of(state, &id.network));
        seeker.needs_zone = groups.needs_zones;
        let members = partition.apart.iter().filter_map(|group| groups.members.get(group));
        for other in members.flatten().filter(|other| *other != id) {
            let owner = state.partition(other).and_then(|found| found.owner.as_ref());
            let owner = owner.map(|owner| &owner.worker);
            for worker in owner.into_iter().chain(self.reserved.get(other)) {
                seeker.rivals.push((other.clone(), worker.clone()));
            }
        }
        Some(seeker)
    }

    /// Returns the active workers that have room, except the owner.
    fn fitting(&self, seeker: &Seeker<'_>) -> impl Iterator<Item = &Name> {
        let is_active = |(name, worker): &(Name, &Worker)| {
            worker.state == WorkerState::Active && !self.drained.contains(name)
        };
        let state = self.state;
        let active = self.active[&seeker.fleet].get_or_init(|| match &seeker.fleet {
            Fleet::Set(set) => state.live_workers_of(set).filter(is_active).collect(),
            Fleet::Shared => state.shared_workers().filter(is_active).collect(),
            Fleet::All => state.live_workers().filter(is_active).collect(),
        });
        let owner = seeker.partition.owner.as_ref().map(|owner| &owner.worker);
        let fitting = active.iter().filter(move |(name, worker)| {
            Some(name) != owner && self.lack_on(seeker, name, worker).is_none()
        });
        fitting.map(|(name, _)| name)
    }

    /// Ignores the worker's state.
    fn lack_on(&self, seeker: &Seeker<'_>, name: &Name, worker: &Worker) -> Option<Lack> {
        self.unsuitability(seeker, worker)
            .or_else(|| reserved_against(self.state, name, &seeker.id).cloned().map(Lack::Reserved))
            .or_else(|| self.rival(seeker, name, worker))
            .or_else(|| self.shortage(seeker, name, worker))
    }

    fn unsuitability(&self, seeker: &Seeker<'_>, worker: &Worker) -> Option<Lack> {
        let Seeker { id, partition, network, .. } = seeker;
        let state = self.state;
        let is_allowed = |session| {
            let need = Need::new(Right::Write, KeyRange::Single(Key::partition(id)));
            state.session_allows(session, &need).is_ok()
        };
        let is_suitable = lacks(worker, partition).is_none()
            && serves(state, worker, &id.network)
            && worker.session.is_some_and(is_allowed);
        if !is_suitable {
            return Some(Lack::Suitability);
        }

        let spec = &(*network)?.spec;
        let lacked = if names_components(&worker.labels) {
            lacked_component(&worker.labels, spec, &partition.processes)
        } else {
            let declarers = self.declarers.get_or_init(|| Declarers::of(state));
            components(spec, &partition.processes)
                .find(|component| declarers.declare(component, &id.network))
        };
        lacked.map(|component| Lack::Component(component.to_owned()))
    }

    fn rival(&self, seeker: &Seeker<'_>, name: &Name, worker: &Worker) -> Option<Lack> {
        let shares_zone = |other: &Name| {
            let other = self.state.worker(other);
            other.is_some_and(|other| other.labels.get("zone") == worker.labels.get("zone"))
        };
        let mut rivals = seeker.rivals.iter();
        let (rival, _) =
            rivals.find(|(_, at)| at == name || (seeker.needs_zone && shares_zone(at)))?;
        Some(Lack::Distance(rival.clone()))
    }

    fn shortage(&self, seeker: &Seeker<'_>, name: &Name, worker: &Worker) -> Option<Lack> {
        let Seeker { id, partition, .. } = seeker;
        let state = self.state;
        let none = Arrivals::default();
        let arrivals = self.arrivals.get(name).unwrap_or(&none);
        // It may be among the arrivals already.
        let copies = u64::from(self.reserved.get(id) != Some(name));

        for (resource, amount) in partition.demand.iter() {
            let owned = state.worker_use(name).map_or(0, |used| used.get(resource));
            let total = owned + arrivals.demand.get(resource) + u128::from(copies * amount);
            if limit_on(partition, worker, resource).is_some_and(|most| total > u128::from(most)) {
                return Some(Lack::Resource(resource.clone()));
            }
        }

        let settings = state.settings();
        let session = worker.session?;
        let coming = arrivals.count + copies;
        let held = state.bound_to(session).map_or(0, imbl::OrdSet::len) as u64;
        let records = held + arrivals.records + copies * records_of_grant(state, id);
        // The session's records include the partitions, so those are counted only near the limit.
        if records > settings.worker_partitions_max
            && owned_by(state, name).count() as u64 + coming > settings.worker_partitions_max
        {
            return Some(Lack::Limit("worker_partitions_max"));
        }
        if records > settings.session_records_max {
            return Some(Lack::Limit("session_records_max"));
        }
        let bytes = arrivals.bytes + copies * self.bytes(id, partition, name);
        if state.bytes_bound_to(session) + bytes > settings.session_record_bytes_max {
            return Some(Lack::Limit("session_record_bytes_max"));
        }
        None
    }

    fn bytes(&self, id: &PartitionId, partition: &Partition, worker: &Name) -> u64 {
        size::release_size_of_partition(&Key::partition(id), partition, worker)
            + self.state.bytes_of_connections(id)
            + self.state.bytes_of_allocations(id)
    }
}

fn is_owner(partition: &Partition, worker: &Name) -> bool {
    partition.owner.as_ref().is_some_and(|owner| owner.worker == *worker)
}

/// Returns how much more of a worker a partition would take with these needs than it does now.
fn added_on(partition: &Partition, needs: &Needs, worker: &Name) -> Resources {
    let mut added = needs.worker.clone();
    if is_owner(partition, worker) {
        for (resource, held) in partition.demand.iter() {
            added.set(resource.clone(), needs.worker.get(resource).saturating_sub(held));
        }
    }
    added
}

impl Groups {
    fn of(state: &State, network: &Name) -> Self {
        let mut members = BTreeMap::<Name, Vec<PartitionId>>::new();
        for (id, partition) in state.all_in::<Partition>(network) {
            for group in &partition.apart {
                members.entry(group.clone()).or_default().push(id.clone());
            }
        }
        Self { members, needs_zones: ownership_options(state, network).spread == Spread::Required }
    }
}

impl fmt::Display for Lack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suitability => write!(f, "cannot run it"),
            Self::Component(component) => write!(f, "does not declare the component {component}"),
            Self::Distance(other) => write!(f, "is too close to {other}, of the same group"),
            Self::Resource(resource) => write!(f, "has too little {resource} left"),
            Self::Reserved(other) => write!(f, "is reserved for {other}"),
            Self::Limit(setting) => write!(f, "is at the limit {setting}"),
        }
    }
}

/// Returns whether a partition may leave its owner only for a worker that has room. That is so unless the owner stops, is
/// evicted, or is drained by force.
#[must_use]
pub fn is_protected(state: &State, partition: &Partition) -> bool {
    let owner = partition.owner.as_ref().and_then(|owner| state.worker(&owner.worker));
    state.level() >= WITH_ROOM
        && owner.is_some_and(|worker| {
            worker.state == WorkerState::Active || keeps_serving(state, worker)
        })
}

/// Counts the partitions that a drain of `workers` would leave with them, since no other worker has room.
#[must_use]
pub fn without_room(state: &State, workers: &[Name]) -> u32 {
    let mut room = Room { drained: workers, ..Room::of(state) }.with_untargeted();

    let stops = |name: &Name| state.worker(name).is_some_and(|it| has_announced_stop(state, it));
    let staying = workers.iter().filter(|name| !stops(name));
    let mut count = 0;
    for (key, _, partition) in staying.flat_map(|name| owned_by(state, name)) {
        if partition.state == PartitionState::Assigned
            && let Some(id) = key.as_partition()
        {
            count += u32::from(!room.reserve_anywhere(&id));
        }
    }
    count
}

/// Returns the command that cordons a worker and leaves none of its partitions unowned.
///
/// # Errors
/// Fails if some partition has no room, and the feature level has no cordon that waits for it.
pub fn safe_cordon(state: &State, worker: &Name) -> Result<PolicyCommand, Rejection> {
    if state.level() >= WITH_ROOM {
        return Ok(PolicyCommand::CordonServing(worker.clone()));
    }
    if without_room(state, std::slice::from_ref(worker)) == 0 {
        return Ok(PolicyCommand::Cordon(worker.clone()));
    }

    let mut rejection = too_low(WITH_ROOM, state.level());
    rejection.message =
        format!("a cordon of {worker} would have to wait for room; {}", rejection.message);
    Err(rejection)
}
