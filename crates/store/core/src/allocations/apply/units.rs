//! Names the units of pools, and picks those of grants.
//!
//! Invariant: a grant has as many units of a resource as its amount, if the pool names them. It keeps a unit that is
//! removed from the pool's list, so only the free units tell whether another grant fits.

use std::{collections::BTreeSet, sync::Arc};

use super::grant;
use crate::{
    allocations::grant::{PoolUnits, Units, unit_variables, units_of},
    base::{
        key::{AllocationId, Key},
        level::{WITH_KEPT_UNIT_NAMES, WITH_PASSED_UNITS},
        name::Name,
        resources::Resources,
    },
    store::{
        apply::draft::Draft,
        record::Record,
        rejection::{Reason, Rejection},
        state::State,
    },
};

/// The maximum number of units of a pool or a worker.
const UNITS_MAX: usize = 1_024;
const UNIT_BYTES_MAX: usize = 64;

/// The units that one command has granted and freed so far, with their pools and resources.
#[derive(Default)]
pub(crate) struct Picked {
    granted: BTreeSet<(Name, Name, String)>,
    freed: BTreeSet<(Name, Name, String)>,
}

impl Picked {
    /// Gives a grant the units for `amount`. It keeps the first of those that it has.
    pub(crate) fn assign(&mut self, draft: &mut Draft<'_>, id: &AllocationId, amount: &Resources) {
        let state = draft.state();
        let Some(listed) = units_of(state, &id.pool) else { return };

        let mut units = grant::status(draft, id).units;
        for (resource, names) in listed {
            let count = usize::try_from(amount.get(resource)).unwrap_or(usize::MAX);
            let held = units.entry(resource.clone()).or_default();

            // The capacity that a shrinking grant frees is available in the same command, so its units must be too.
            let surplus = held.split_off(count.min(held.len()));
            if state.level() >= WITH_PASSED_UNITS {
                for name in surplus {
                    self.freed.insert((id.pool.clone(), resource.clone(), name));
                }
            }

            for name in names {
                if held.len() == count {
                    break;
                }

                let unit = (id.pool.clone(), resource.clone(), name.clone());
                if self.is_free(state, &unit) {
                    self.granted.insert(unit);
                    held.push(name.clone());
                }
            }
        }

        units.retain(|_, names| !names.is_empty());
        grant::update(draft, id, |status| status.units = units);
    }

    /// Returns whether the units that a grant has and those that are free suffice for `amount`.
    pub(crate) fn suffice(&self, draft: &Draft<'_>, id: &AllocationId, amount: &Resources) -> bool {
        let state = draft.state();
        let Some(listed) = units_of(state, &id.pool) else { return true };

        let held = grant::status(draft, id).units;
        listed.iter().all(|(resource, names)| {
            let count = usize::try_from(amount.get(resource)).unwrap_or(usize::MAX);
            let missing = count.saturating_sub(held.get(resource).map_or(0, Vec::len));
            let units = names.iter().map(|name| (id.pool.clone(), resource.clone(), name.clone()));
            let free = units.filter(|unit| self.is_free(state, unit));
            free.take(missing).count() == missing
        })
    }

    /// A unit is in at most one grant, whether of an earlier command or of this one.
    fn is_free(&self, state: &State, unit: &(Name, Name, String)) -> bool {
        let is_held = state.in_use.units.contains_key(unit) && !self.freed.contains(unit);
        !is_held && !self.granted.contains(unit)
    }
}

/// Returns whether a grant has as many units as `amount`, of each resource whose units have names.
pub(crate) fn has_all_units(draft: &Draft<'_>, id: &AllocationId, amount: &Resources) -> bool {
    let Some(listed) = units_of(draft.state(), &id.pool) else { return true };
    let held = grant::status(draft, id).units;
    listed
        .keys()
        .all(|resource| held.get(resource).map_or(0, Vec::len) as u64 == amount.get(resource))
}

/// Replaces the units of a pool.
pub(crate) fn put(draft: &mut Draft<'_>, pool: &Name, units: Units) -> Result<(), Rejection> {
    let state = draft.state();
    let known = units_of(state, pool).cloned().unwrap_or_default();
    validate(&units, "units", "pool")?;

    // A resource cannot switch between a number and named units while some of it is granted.
    for resource in units.keys().chain(known.keys()) {
        let had_names = known.contains_key(resource);
        let switches = units.contains_key(resource) != had_names;
        let is_granted = state.pool_use(pool).is_some_and(|usage| usage.granted.get(resource) > 0);
        if !switches || !is_granted {
            continue;
        }

        let message = if had_names {
            format!(
                "the units of {resource} have names and some are granted: give a list of units, not a number"
            )
        } else {
            format!(
                "some {resource} is granted, and it is not known which units: name them while none is granted"
            )
        };
        let rejection = Rejection::new(Reason::PreconditionFailed, message);
        return Err(Rejection { field: "units".into(), ..rejection });
    }

    if state.level() >= WITH_KEPT_UNIT_NAMES {
        check_no_rename(state, pool, &known, &units)?;
    }

    let key = Key::of::<PoolUnits>(pool);
    if units.is_empty() {
        draft.delete(&key);
    } else if units != known {
        draft.put(&key, Record::PoolUnits(Arc::new(PoolUnits { units })));
    }
    Ok(())
}

/// Refuses a list that drops a granted unit and has a new one. If both names mean one device, two jobs would get it.
fn check_no_rename(
    state: &State,
    pool: &Name,
    known: &Units,
    units: &Units,
) -> Result<(), Rejection> {
    for (resource, before) in known {
        let Some(after) = units.get(resource) else { continue };
        let is_granted = |name: &String| {
            state.in_use.units.contains_key(&(pool.clone(), resource.clone(), name.clone()))
        };
        let removed = before.iter().find(|name| !after.contains(name) && is_granted(name));
        let added = after.iter().find(|name| !before.contains(name) && !is_granted(name));

        if let (Some(removed), Some(added)) = (removed, added) {
            let message = format!(
                "{resource} {removed} is granted, so it would be granted twice if {added} is a new name for it: \
                 rename it while it is free, or add and remove different units in separate changes"
            );
            let rejection = Rejection::new(Reason::PreconditionFailed, message);
            return Err(Rejection { field: "units".into(), ..rejection });
        }
    }
    Ok(())
}

/// Checks the units of a pool or a worker. `place` is that word, and `field` where errors are reported.
pub(crate) fn validate(units: &Units, field: &str, place: &str) -> Result<(), Rejection> {
    if units.values().map(Vec::len).sum::<usize>() > UNITS_MAX {
        return Err(Rejection::invalid(field, format!("at most {UNITS_MAX} in a {place}")));
    }

    let variables: BTreeSet<String> =
        unit_variables(units).into_iter().map(|(variable, _)| variable).collect();
    if variables.len() < units.len() {
        let rule = "resources whose names differ in more than case and punctuation, since each names a variable";
        return Err(Rejection::invalid(field, rule));
    }

    for (resource, names) in units {
        let invalid = |rule: String| Err(Rejection::invalid(format!("{field}[{resource}]"), rule));
        let is_allowed = |symbol: char| symbol.is_ascii_alphanumeric() || "._-:/@".contains(symbol);
        let mut seen = BTreeSet::new();
        for name in names {
            if !(1..=UNIT_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_allowed) {
                return invalid(format!(
                    "names of 1 to {UNIT_BYTES_MAX} letters, digits and ._-:/@"
                ));
            }
            if !seen.insert(name) {
                return invalid(format!("distinct names, but {name} is listed twice"));
            }
        }
    }
    Ok(())
}
