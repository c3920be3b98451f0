//! Names the units of pools, and picks those of grants.
//!
//! Invariant: a grant has as many units of a resource as its amount, if the pool names them. So a grant that fits the
//! capacity finds enough free ones.

use std::{collections::BTreeSet, sync::Arc};

use super::{draft::Draft, lease};
use crate::{
    key::{AllocationId, Key},
    lease::{PoolUnits, Units, unit_variables, units_of},
    name::Name,
    record::Record,
    rejection::{Reason, Rejection},
    resources::Resources,
};

/// The maximum number of units in a pool.
const UNITS_MAX: usize = 1_024;
const UNIT_BYTES_MAX: usize = 64;

/// The units that one command has granted so far, with their pools and resources.
#[derive(Default)]
pub(super) struct Picked(BTreeSet<(Name, Name, String)>);

impl Picked {
    /// Gives a grant the units for `amount`. It keeps the first of those that it has.
    pub(super) fn assign(&mut self, draft: &mut Draft<'_>, id: &AllocationId, amount: &Resources) {
        let state = draft.state();
        let Some(listed) = units_of(state, &id.pool) else { return };
        let mut units = lease::status(draft, id).units;
        for (resource, names) in listed {
            let count = usize::try_from(amount.get(resource)).unwrap_or(usize::MAX);
            let has = units.entry(resource.clone()).or_default();
            has.truncate(count);
            let is_free = |name: &&String| {
                let unit = (id.pool.clone(), resource.clone(), (*name).clone());
                !state.in_use.units.contains(&unit) && self.0.insert(unit)
            };
            has.extend(names.iter().filter(is_free).take(count - has.len()).cloned());
        }
        units.retain(|_, names| !names.is_empty());
        lease::update(draft, id, |it| it.units = units);
    }
}

/// Replaces the units of a pool.
pub(super) fn put(draft: &mut Draft<'_>, pool: &Name, units: Units) -> Result<(), Rejection> {
    let (state, key) = (draft.state(), Key::of::<PoolUnits>(pool));
    let known = units_of(state, pool).cloned().unwrap_or_default();
    validate(&units)?;
    let is_granted = |it: &&Name| state.pool_use(pool).is_some_and(|all| all.granted.get(it) > 0);
    let switches = |it: &&Name| units.contains_key(*it) != known.contains_key(*it);
    if let Some(resource) = units.keys().chain(known.keys()).filter(switches).find(is_granted) {
        let message = match known.contains_key(resource) {
            true => format!(
                "the units of {resource} have names and some are granted: give a list of units, not a number"
            ),
            false => format!(
                "some {resource} is granted, and it is not known which units: name them while none is granted"
            ),
        };
        let rejection = Rejection::new(Reason::PreconditionFailed, message);
        return Err(Rejection { field: "units".into(), ..rejection });
    }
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
    if unit_variables(units)
        .into_iter()
        .map(|(variable, _)| variable)
        .collect::<BTreeSet<_>>()
        .len()
        < units.len()
    {
        let rule = "resources whose names differ in more than case and punctuation, since each names a variable";
        return Err(Rejection::invalid("units", rule));
    }
    for (resource, names) in units {
        let invalid = |rule: String| Err(Rejection::invalid(format!("units[{resource}]"), rule));
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-:/@".contains(it);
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
