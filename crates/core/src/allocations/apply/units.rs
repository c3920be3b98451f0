//! Names the units of pools, and picks those of grants.
//!
//! Invariant: a grant has as many units of a resource as its amount, if the pool names them. So a grant that fits the
//! capacity finds enough free ones.

use std::{collections::BTreeSet, sync::Arc};

use super::grant;
use crate::{
    allocations::grant::{PoolUnits, Units, unit_variables, units_of},
    base::{
        key::{AllocationId, Key},
        level::WITH_PASSED_UNITS,
        name::Name,
        resources::Resources,
    },
    store::{
        apply::draft::Draft,
        record::Record,
        rejection::{Reason, Rejection},
    },
};

/// The maximum number of units in a pool.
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

                // A unit is in at most one grant, whether of an earlier command or of this one.
                let unit = (id.pool.clone(), resource.clone(), name.clone());
                if state.in_use.units.contains_key(&unit) && !self.freed.contains(&unit) {
                    continue;
                }
                let is_free = self.granted.insert(unit);
                if is_free {
                    held.push(name.clone());
                }
            }
        }

        units.retain(|_, names| !names.is_empty());
        grant::update(draft, id, |status| status.units = units);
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
    validate(&units)?;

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

    let key = Key::of::<PoolUnits>(pool);
    if units.is_empty() {
        draft.delete(&key);
    } else if units != known {
        draft.put(&key, Record::PoolUnits(Arc::new(PoolUnits { units })));
    }
    Ok(())
}

fn validate(units: &Units) -> Result<(), Rejection> {
    if units.values().map(Vec::len).sum::<usize>() > UNITS_MAX {
        return Err(Rejection::invalid("units", format!("at most {UNITS_MAX} in a pool")));
    }

    let variables: BTreeSet<String> =
        unit_variables(units).into_iter().map(|(variable, _)| variable).collect();
    if variables.len() < units.len() {
        let rule = "resources whose names differ in more than case and punctuation, since each names a variable";
        return Err(Rejection::invalid("units", rule));
    }

    for (resource, names) in units {
        let invalid = |rule: String| Err(Rejection::invalid(format!("units[{resource}]"), rule));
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
