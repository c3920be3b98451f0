//! The oracle of allocations. It knows only what the workers and the jobs believe that they may use.
//!
//! No unit has two users. An owner has as many units as its partition needs, they exist, and they stay the same for its token.

use std::collections::BTreeMap;

use quorate::pools::Units;
use quorate_core::{PartitionId, fixtures::name};

use crate::{
    role::gpus_of,
    world::{Finding, SET, Use},
};

pub(crate) const POOL: &str = "licences";
/// The pool's resource. Each partition of the named set needs one.
pub(crate) const LICENCE: &str = "licence";
pub(crate) const LICENCES: [&str; 6] = ["l1", "l2", "l3", "l4", "l5", "l6"];
/// The workers' resource.
pub(crate) const GPU: &str = "gpu";

pub(crate) const TWO_USERS: &str = "a unit has two users";
const WITHOUT_UNITS: &str = "served without its units";

#[derive(Default)]
pub(crate) struct UnitOracle {
    /// What each partition of the named set has needed, in the order of the changes.
    needs: BTreeMap<PartitionId, Vec<Need>>,
    /// By partition and token.
    first_seen: BTreeMap<(PartitionId, i64), Units>,
    pub(crate) findings: Vec<Finding>,
}

struct Need {
    gpus: usize,
    /// The revision by which the next change was certainly made.
    replaced: Option<u64>,
}

pub(crate) fn units_of<'a>(units: &'a Units, resource: &str) -> &'a [String] {
    units.get(&name(resource)).map_or(&[], Vec::as_slice)
}

impl UnitOracle {
    /// Notes a change of needs before it is requested.
    pub(crate) fn begin_change(&mut self, partition: PartitionId, gpus: usize) {
        self.needs.entry(partition).or_default().push(Need { gpus, replaced: None });
    }

    /// Notes that the cluster has acknowledged the last change. No later token may have the former needs.
    pub(crate) fn end_change(&mut self, partition: &PartitionId, revision: u64) {
        if let [.., former, _] = self.needs.get_mut(partition).unwrap().as_mut_slice() {
            former.replaced = Some(revision);
        }
    }

    /// Returns whether an owner has the GPUs that its partition needs now.
    pub(crate) fn is_current(&self, used: &Use) -> bool {
        let need = self.needs.get(&used.partition).and_then(|needs| needs.last());
        need.is_none_or(|need| need.gpus == units_of(&used.units, GPU).len())
    }

    /// Checks what the owners and the jobs use at one moment.
    pub(crate) fn check(&mut self, uses: &[Use], jobs: &[Units]) {
        let mut users = BTreeMap::new();
        let owners = uses.iter().map(|used| (Some(used), &used.units));
        for (owner, units) in owners.chain(jobs.iter().map(|units| (None, units))) {
            for (resource, names) in units {
                let worker = owner.filter(|_| resource.as_str() == GPU).map(|used| &used.worker);
                for unit in names {
                    if let Some(other) = users.insert((worker, resource, unit), owner) {
                        let [one, other] = [owner, other].map(describe);
                        let text = format!("{resource} {unit}: {one} and {other}");
                        self.findings.push(Finding { rule: TWO_USERS, text });
                    }
                }
            }
        }

        for used in uses {
            self.check_owner(used);
        }
    }

    fn check_owner(&mut self, used: &Use) {
        let ownership = (used.partition.clone(), used.token);
        let Some(first) = self.first_seen.get(&ownership) else {
            if !self.has_its_units(used) {
                self.findings.push(Finding { rule: WITHOUT_UNITS, text: format!("{used:?}") });
            }
            self.first_seen.insert(ownership, used.units.clone());
            return;
        };
        if *first != used.units {
            let text = format!("{used:?} after {first:?}");
            self.findings.push(Finding { rule: "units changed within a token", text });
        }
    }

    fn has_its_units(&self, used: &Use) -> bool {
        let licences = units_of(&used.units, LICENCE);
        let gpus = units_of(&used.units, GPU);
        let all_exist = licences.iter().all(|unit| LICENCES.contains(&unit.as_str()))
            && gpus
                .iter()
                .all(|unit| gpus_of(used.partition.network.as_str()).contains(&unit.as_str()));
        if used.partition.network.as_str() != SET {
            return all_exist && licences.is_empty() && gpus.len() == 1;
        }

        let is_met = |need: &Need| {
            need.gpus == gpus.len()
                && need.replaced.is_none_or(|by| used.token.unsigned_abs() <= by)
        };
        all_exist && licences.len() == 1 && self.needs[&used.partition].iter().any(is_met)
    }
}

fn describe(owner: Option<&Use>) -> String {
    owner.map_or_else(|| "a job".to_owned(), |used| format!("{used:?}"))
}
