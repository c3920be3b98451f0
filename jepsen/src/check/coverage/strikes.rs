//! Whom each fault really struck, whatever it was aimed at.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::MemberId;
use serde::Serialize;

use super::{Tracker, WORKING_FOR};
use crate::{
    check::program::service::{Grant, GrantId},
    history::{FaultEvent, FaultId, Nanos},
    nemesis::fault::{FaultClass, FaultKind, Scenario},
};

/// A fault within this time of an event strikes just after it.
const JUST_AFTER: Duration = Duration::from_millis(100);
/// A grant that ends this soon after its owner was paused or cut off was already being released.
const EXPIRY_MIN: Duration = Duration::from_millis(500);
/// The default session TTL.
const TTL: Duration = Duration::from_secs(10);

/// What the faults of one class have struck.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct ClassCoverage {
    pub(crate) class: FaultClass,
    pub(crate) faults: usize,
    /// Whether its faults hit owners. Otherwise they hit coordinators.
    pub(crate) hits_owners: bool,
    /// The faults that struck a working owner, or coordinators during work.
    pub(crate) during_work: usize,
    pub(crate) after_write: usize,
    pub(crate) during_handoff: usize,
    /// The faults that cost an owner its shards.
    pub(crate) failovers: usize,
    /// Outages of all coordinators that outlasted the default TTL.
    pub(crate) outages: usize,
    /// How often each scenario of this class met what it aims at.
    pub(crate) scenarios: BTreeMap<Scenario, usize>,
}

/// A fault, and what its victims were doing.
pub(super) struct Strike {
    id: FaultId,
    kind: FaultKind,
    pub(super) from: Nanos,
    until: Option<Nanos>,
    /// The grants that the victims held, or may have held.
    grants: Vec<GrantId>,
    is_during_work: bool,
    is_after_write: bool,
    is_during_handoff: bool,
}

impl Tracker {
    /// The classes of which another fault is needed.
    pub(crate) fn uncovered_classes(&self) -> Vec<FaultClass> {
        // The other classes end a session however short they are.
        let needs_failover = |it: &ClassCoverage| {
            [FaultClass::Partition, FaultClass::Pause].contains(&it.class)
                && self.service.has_shards()
        };
        let mut classes = self.required_classes();
        classes.retain(|it| it.during_work == 0 || (needs_failover(it) && it.failovers == 0));
        classes.iter().map(|it| it.class).collect()
    }

    /// How many grants the faults have ended. Rebalancing and planned moves do not count.
    pub(crate) fn failovers(&self) -> u64 {
        self.strikes.iter().map(|it| self.grants_ended_by(it) as u64).sum()
    }

    /// Whether all shards are served, and no fault is active or has begun since a time.
    pub(crate) fn is_undisturbed(&self, since: Nanos) -> bool {
        self.service.unserved().is_none()
            && self.strikes.iter().all(|it| it.from < since && it.until.is_some())
    }

    pub(super) fn classes(&self) -> Vec<ClassCoverage> {
        let classes = self.start.iter().flat_map(|it| &it.nemeses);
        classes.map(|class| self.class(*class)).collect()
    }

    /// A class without any fault is reported with the run's minimums.
    pub(super) fn missing_strikes(&self) -> impl Iterator<Item = String> {
        let missed =
            self.required_classes().into_iter().filter(|it| it.faults > 0 && it.during_work == 0);
        missed.map(|it| {
            let victim = if it.hits_owners { "a working owner" } else { "while work succeeded" };
            format!("no fault of the class {} struck {victim}", it.class.name())
        })
    }

    pub(super) fn begin_strike(&mut self, fault: &FaultEvent, at: Nanos) {
        let victims: Vec<MemberId> = match fault.fault {
            // A scenario has its own column, and must not stand in for its class's ordinary fault.
            FaultKind::Outage(_) | FaultKind::Scenario(_) => Vec::new(),
            _ => fault.nodes.iter().copied().filter(|it| self.has_copy(*it)).collect(),
        };
        let grants: Vec<_> = victims.iter().flat_map(|it| self.service.grants_on(*it)).collect();
        // If nothing is logged, to own is to work.
        let is_silent = self.is_of_program() && self.activity.kinds.is_empty();
        let is_during_work = if self.hits_owners(fault.fault.class()) {
            victims.iter().any(|host| {
                self.work_of(*host, at.minus(WORKING_FOR)).total > 0
                    || (is_silent && self.service.may_own(*host))
            })
        } else {
            is_silent || self.activity.last_success() >= Some(at.minus(WORKING_FOR))
        };
        let just_now = at.minus(JUST_AFTER);
        let is_changing_hands = |grant: &Grant| {
            let is_changing = grant
                .until
                .map_or(!grant.is_serving || grant.from.time > just_now, |end| end > just_now);
            is_changing && grant.holder.host.is_some_and(|it| victims.contains(&it))
        };
        let strike = Strike {
            id: fault.id,
            kind: fault.fault,
            from: at,
            until: None,
            grants: grants.iter().map(|it| it.id).collect(),
            is_during_work,
            is_after_write: victims.iter().any(|it| self.work_of(*it, just_now).writes > 0),
            is_during_handoff: self.service.grants().any(is_changing_hands),
        };
        self.strikes.push(strike);
    }

    pub(super) fn end_strike(&mut self, id: FaultId, at: Nanos) {
        if let Some(strike) = self.strikes.iter_mut().rfind(|it| it.id == id) {
            strike.until = Some(at);
        }
    }

    fn required_classes(&self) -> Vec<ClassCoverage> {
        let needs_faults = self.start.as_ref().is_some_and(|it| it.minimum.faults > 0);
        if needs_faults { self.classes() } else { Vec::new() }
    }

    fn has_copy(&self, host: MemberId) -> bool {
        self.start.as_ref().is_some_and(|start| match &start.copies {
            Some(copies) => copies.hosts.contains(&host),
            None => start.workload == "shards",
        })
    }

    fn hits_owners(&self, class: FaultClass) -> bool {
        let has_copies = self.is_of_program() || self.has_copy(MemberId(1));
        has_copies
            && (class.on_worker().is_some()
                || [FaultClass::Wipe, FaultClass::Mixed].contains(&class))
    }

    fn class(&self, class: FaultClass) -> ClassCoverage {
        let hits_owners = self.hits_owners(class);
        let count = |test: &dyn Fn(&Strike) -> bool| {
            let strikes = self
                .strikes
                .iter()
                .filter(|it| class == FaultClass::Mixed || it.kind.class() == class);
            strikes.filter(|it| test(it)).count()
        };
        let scenarios =
            Scenario::ALL.iter().filter(|it| self.is_of_program() && it.class() == class);
        let reached = |scenario| self.reached.iter().filter(|it| *it == scenario).count();
        ClassCoverage {
            scenarios: scenarios.map(|scenario| (*scenario, reached(scenario))).collect(),
            class,
            hits_owners,
            faults: count(&|_| true),
            during_work: count(&|it| {
                it.is_during_work
                    && self.hits_owners(it.kind.class()) == hits_owners
                    && self.is_confirmed(it)
            }),
            after_write: count(&|it| it.is_after_write),
            during_handoff: count(&|it| it.is_during_handoff),
            failovers: count(&|it| self.grants_ended_by(it) > 0),
            outages: count(&|it| {
                matches!(it.kind, FaultKind::Outage(_)) && it.until > Some(it.from.plus(TTL))
            }),
        }
    }

    /// If an owner's host is unknown, only the end of its grant proves that it was struck.
    fn is_confirmed(&self, strike: &Strike) -> bool {
        strike.grants.is_empty()
            || strike.grants.iter().any(|it| self.service.grant(*it).holder.host.is_some())
            || self.grants_ended_by(strike) > 0
    }

    fn grants_ended_by(&self, strike: &Strike) -> usize {
        let ended = strike.grants.iter().map(|it| self.service.grant(*it)).filter(|grant| {
            let Some(end) = grant.until else { return false };
            let is_victim = grant.holder.host.is_some();
            let is_meanwhile = strike.until.is_none_or(|until| end <= until.plus(EXPIRY_MIN));
            match strike.kind.class() {
                FaultClass::Kill if is_victim => true,
                FaultClass::Restart => is_victim || is_meanwhile,
                FaultClass::Kill | FaultClass::Pause | FaultClass::Partition => {
                    // Only a fault that is aimed at a worker is sure to keep it from releasing.
                    let is_isolated = is_victim && matches!(strike.kind, FaultKind::Worker(_));
                    is_meanwhile
                        && end > strike.from.plus(EXPIRY_MIN)
                        && (is_isolated || grant.is_serving)
                }
                _ => false,
            }
        });
        ended.count()
    }
}
