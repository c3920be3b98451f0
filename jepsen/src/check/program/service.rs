//! Replays who owned and served each shard, and who acted for it.
//!
//! A shard is unserved while the registry says so, and also while its owner is dead, paused or cut
//! off, which the registry learns only later. The harness's own moves, and an outage of all
//! coordinators, do not count against the program.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Epoch, MemberId};

use crate::{
    history::{
        FaultEvent, FaultId, Line, LineIndex, Nanos, What,
        program::{Holder, ProgramEvent, Shard, Units},
    },
    nemesis::fault::{FaultClass, FaultKind},
};

/// The state after some lines of a history.
#[derive(Default)]
pub(crate) struct Service {
    coordinators: u64,
    shards: BTreeMap<String, Shard>,
    /// The workers that take shards, with their hosts.
    workers: BTreeMap<String, Option<MemberId>>,
    /// The hosts that have ever had such a worker.
    hosts: BTreeSet<Option<MemberId>>,
    grants: Vec<Grant>,
    /// By partition, in the order of time.
    pub(super) successions: BTreeMap<String, Vec<GrantId>>,
    /// By the shard's name in the log. An act can be read before its grant.
    pub(super) acts: BTreeMap<Epoch, BTreeMap<String, Vec<Act>>>,
    /// By partition and resource, the pool that provides it.
    pools: BTreeMap<String, BTreeMap<String, String>>,
    /// Sessions whose process has ended.
    dead: BTreeSet<String>,
    stalled: BTreeMap<FaultId, Vec<MemberId>>,
    /// The outage of all coordinators, while it lasts.
    blackout: Option<FaultId>,
    /// The shards that the harness is moving, with the epochs that they leave.
    moving: BTreeMap<String, Epoch>,
    is_measuring: bool,
    unserved_since: BTreeMap<String, Point>,
    pub(crate) outages: Vec<Outage>,
    /// When the registry last reported a shard, or a new worker.
    pub(crate) changed: Nanos,
    /// The times at which a worker ceased to be active.
    pub(crate) departures: Vec<Nanos>,
    /// When the wait for the recovery ended.
    pub(crate) recovered: Option<Nanos>,
    /// What was still unserved then.
    pub(super) unrecovered: Option<String>,
    pub(super) exits: u64,
}

/// A line of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Point {
    pub(crate) time: Nanos,
    pub(crate) index: LineIndex,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct GrantId(usize);

/// One epoch of a shard, as the change stream reported it.
pub(crate) struct Grant {
    pub(crate) id: GrantId,
    pub(crate) partition: String,
    pub(crate) holder: Holder,
    pub(crate) from: Point,
    pub(crate) until: Option<Nanos>,
    /// Whether it was last reported as loaded, and not being released.
    pub(crate) is_serving: bool,
}

pub(crate) struct Act {
    /// The program checked its ownership after this time, and before the act was `logged`.
    pub(crate) at: Nanos,
    pub(crate) logged: Point,
    pub(crate) units: Units,
}

/// A period in which a shard was unserved.
pub(crate) struct Outage {
    pub(crate) partition: String,
    pub(crate) from: Point,
    pub(crate) until: Point,
}

impl Service {
    pub(crate) fn has_shards(&self) -> bool {
        !self.grants.is_empty() || !self.shards.is_empty()
    }

    pub(crate) fn exists(&self, shard: &str) -> bool {
        self.shards.contains_key(shard)
    }

    /// Whether the harness has moved the shard, and no new owner serves it yet.
    pub(crate) fn is_moving(&self, shard: &str) -> bool {
        self.moving.contains_key(shard)
    }

    /// Whether all shards are served, and the harness moves none.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.moving.is_empty() && self.shards.values().all(|it| self.why_unserved(it).is_none())
    }

    pub(crate) fn owner(&self, shard: &str) -> Option<&Holder> {
        self.shards.get(shard)?.holder.as_ref()
    }

    /// The shard's owner, if it serves it.
    pub(crate) fn server(&self, shard: &str) -> Option<&Holder> {
        self.shards.get(shard).filter(|it| self.why_unserved(it).is_none())?.holder.as_ref()
    }

    /// The shards that are served, with their owners.
    pub(crate) fn served(&self) -> impl Iterator<Item = (&str, &Holder)> {
        self.shards.keys().filter_map(|id| Some((&**id, self.server(id)?)))
    }

    /// Describes the shards that are not served, if any.
    pub(crate) fn unserved(&self) -> Option<String> {
        let mut unserved =
            self.shards.iter().filter_map(|(id, it)| Some((id, self.why_unserved(it)?)));
        let (first, reason) = unserved.next()?;
        Some(format!(
            "{} of {} shards are unserved, such as {first}: {reason}",
            unserved.count() + 1,
            self.shards.len()
        ))
    }

    /// The workers that can take a shard now, with their hosts.
    pub(crate) fn workers(&self) -> impl Iterator<Item = (&str, Option<MemberId>)> {
        let workers = self.workers.iter().map(|(name, host)| (&**name, *host));
        workers.filter(|(_, host)| !self.is_stalled(*host))
    }

    /// Whether each copy that has ever registered is registered now.
    pub(crate) fn has_all_copies(&self) -> bool {
        self.hosts.iter().all(|host| self.workers.values().any(|it| it == host))
    }

    pub(crate) fn grant(&self, id: GrantId) -> &Grant {
        &self.grants[id.0]
    }

    /// All grants, in the order of time.
    pub(crate) fn grants(&self) -> impl Iterator<Item = &Grant> {
        self.grants.iter()
    }

    /// The current grants of the live workers that run on this host, or on an unknown one.
    pub(crate) fn grants_on(&self, host: MemberId) -> impl Iterator<Item = &Grant> {
        let latest = self.successions.values().filter_map(|it| Some(self.grant(*it.last()?)));
        latest.filter(move |it| {
            it.until.is_none()
                && it.holder.host.is_none_or(|its| its == host)
                && !self.dead.contains(&it.holder.session)
        })
    }

    /// In a program without shards, every copy counts as an owner.
    pub(crate) fn may_own(&self, host: MemberId) -> bool {
        !self.has_shards() || self.grants_on(host).next().is_some()
    }

    /// The grants after which the shard returned to a session that had owned it before.
    pub(crate) fn visits(&self) -> impl Iterator<Item = &Grant> {
        let session = |id: &GrantId| &self.grant(*id).holder.session;
        self.successions.values().flat_map(move |grants| {
            let mut former = BTreeSet::new();
            grants.windows(2).filter_map(move |pair| {
                former.insert(session(&pair[0]));
                let returns =
                    session(&pair[0]) != session(&pair[1]) && former.contains(session(&pair[1]));
                returns.then(|| self.grant(pair[0]))
            })
        })
    }

    pub(crate) fn acts_of(&self, grant: &Grant) -> impl Iterator<Item = &Act> {
        self.logs_of(grant).flatten()
    }

    /// Returns the first line that shows that a grant was made. An act's own `at_ms` is no proof: it is taken before the
    /// ownership is checked.
    pub(super) fn proof_of(&self, grant: &Grant) -> Point {
        self.acts_of(grant).map(|act| act.logged).fold(grant.from, Point::min)
    }

    /// Returns the pool from which a partition takes a resource. `None`: it is the worker's own.
    pub(super) fn pool_of(&self, partition: &str, resource: &str) -> Option<&String> {
        self.pools.get(partition)?.get(resource)
    }

    /// How many acts were logged under a grant since a time.
    pub(crate) fn acts_since(&self, grant: &Grant, since: Nanos) -> usize {
        self.logs_of(grant)
            .map(|acts| acts.len() - acts.partition_point(|it| it.logged.time < since))
            .sum()
    }

    pub(crate) fn apply(&mut self, line: &Line) {
        let point = Point { time: line.time, index: line.index };
        match &line.what {
            What::Start(start) => self.coordinators = start.nodes,
            What::Fault(fault) => self.strike(fault),
            What::Over(over) => {
                self.stalled.remove(&over.id);
                self.blackout.take_if(|id| *id == over.id);
            }
            What::Ended(end) if end.node.get() > self.coordinators => {
                self.exits += 1;
                self.bury(&[end.node]);
            }
            What::Program(ProgramEvent::Started) => self.is_measuring = true,
            What::Program(ProgramEvent::Recovered) => {
                self.is_measuring = false;
                self.recovered = Some(line.time);
                self.unrecovered = self.unserved();
            }
            What::Program(event) => return self.apply_event(event, point),
            _ => return,
        }
        for id in self.shards.keys().cloned().collect::<Vec<_>>() {
            self.measure(&id, point);
        }
    }

    /// Applies the events that change whether at most one shard is served.
    fn apply_event(&mut self, event: &ProgramEvent, point: Point) {
        match event {
            ProgramEvent::Registry { partition, now } => {
                match now {
                    Some(shard) => self.shards.insert(partition.clone(), shard.clone()),
                    None => self.shards.remove(partition),
                };
                self.changed = point.time;
                self.follow_grant(partition, now.clone().unwrap_or_default(), point);
                self.measure(partition, point);
            }
            ProgramEvent::Worker { name, host, is_active: true } => {
                self.hosts.insert(*host);
                if self.workers.insert(name.clone(), *host).is_none() {
                    self.changed = point.time;
                }
            }
            ProgramEvent::Worker { name, .. } => {
                self.departures.extend(self.workers.remove(name).map(|_| point.time));
            }
            ProgramEvent::Move { partitions } => {
                for id in partitions {
                    self.moving.extend(self.owner(id).map(|it| (id.clone(), it.epoch)));
                }
            }
            ProgramEvent::Act { shard, epoch, at, units } => {
                let acts = self.acts.entry(*epoch).or_default().entry(shard.clone()).or_default();
                acts.push(Act { at: *at, logged: point, units: units.clone() });
            }
            ProgramEvent::Pooled { partition, pool, resources } => {
                let pools = self.pools.entry(partition.clone()).or_default();
                pools.extend(resources.iter().map(|resource| (resource.clone(), pool.clone())));
            }
            _ => {}
        }
    }

    /// Returns what a program may call the shard in its log: the partition's id, or its name or number within the set.
    pub(super) fn names_of<'a>(&self, grant: &'a Grant) -> impl Iterator<Item = &'a str> + use<'a> {
        let name = grant.partition.split_once('/').map(|(_, name)| name);
        // A name can have a slash, and so be the id of another partition.
        let name = name.filter(|name| !self.successions.contains_key(*name));
        [&*grant.partition].into_iter().chain(name)
    }

    fn logs_of(&self, grant: &Grant) -> impl Iterator<Item = &Vec<Act>> {
        self.names_of(grant).filter_map(|name| self.acts.get(&grant.holder.epoch)?.get(name))
    }

    fn is_stalled(&self, host: Option<MemberId>) -> bool {
        self.stalled.values().flatten().any(|it| Some(*it) == host)
    }

    fn why_unserved<'a>(&self, shard: &'a Shard) -> Option<&'a str> {
        shard.not_served.as_deref().or_else(|| match &shard.holder {
            None => Some("it has no owner"),
            Some(holder) if self.dead.contains(&holder.session) => Some("its owner is dead"),
            Some(holder) => {
                self.is_stalled(holder.host).then_some("its owner is paused or cut off")
            }
        })
    }

    fn strike(&mut self, fault: &FaultEvent) {
        self.moving.clear();
        if matches!(fault.fault, FaultKind::Outage(_)) {
            self.blackout = Some(fault.id);
        }
        match (fault.fault.class(), fault.fault) {
            // Its kills are faults of their own, and it ends no session otherwise.
            (_, FaultKind::Scenario(_)) => {}
            (FaultClass::Kill, _) => self.bury(&fault.nodes),
            (FaultClass::Pause, _) | (FaultClass::Partition, FaultKind::Worker(_)) => {
                self.stalled.insert(fault.id, fault.nodes.clone());
            }
            _ => {}
        }
    }

    fn bury(&mut self, hosts: &[MemberId]) {
        let is_hit = |host: Option<MemberId>| host.is_some_and(|host| hosts.contains(&host));
        let holders = self.shards.values().filter_map(|shard| shard.holder.as_ref());
        self.dead.extend(holders.filter(|it| is_hit(it.host)).map(|it| it.session.clone()));
        self.moving.clear();
        self.workers.retain(|_, host| !is_hit(*host));
    }

    fn follow_grant(&mut self, partition: &str, shard: Shard, point: Point) {
        let is_serving = shard.not_served.is_none();
        let succession = self.successions.entry(partition.to_owned()).or_default();
        if let Some(last) = succession.last().map(|id| &mut self.grants[id.0]) {
            let is_same =
                |it: &Holder| it.epoch == last.holder.epoch && it.session == last.holder.session;
            if shard.holder.as_ref().is_some_and(is_same) {
                last.is_serving = is_serving;
                return;
            }
            last.until.get_or_insert(point.time);
        }
        let Some(holder) = shard.holder else { return };
        let id = GrantId(self.grants.len());
        succession.push(id);
        let partition = partition.to_owned();
        self.grants.push(Grant { id, partition, holder, from: point, until: None, is_serving });
    }

    fn measure(&mut self, id: &str, point: Point) {
        let has_arrived = self.server(id).is_some_and(|it| self.moving.get(id) != Some(&it.epoch));
        if has_arrived || !self.exists(id) {
            self.moving.remove(id);
        }
        let is_excused = self.blackout.is_some() || self.is_moving(id);
        if self.is_measuring && !is_excused && self.exists(id) && self.server(id).is_none() {
            self.unserved_since.entry(id.to_owned()).or_insert(point);
        } else if let Some(from) = self.unserved_since.remove(id) {
            self.outages.push(Outage { partition: id.to_owned(), from, until: point });
        }
    }
}
