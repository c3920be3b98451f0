//! Conversions of amounts and named units, and of the records that say what a partition needs and holds.

use std::collections::BTreeMap;

use quorate_core::{Holding, Name, PartitionNeeds, internal::lease::Units};

use super::{ConvertError, fields::fields, name};
use crate::v1;

/// Encodes amounts by resource. An amount of 0 is kept, since it removes the resource in a change.
#[must_use]
pub fn amounts(amounts: &BTreeMap<Name, u64>) -> BTreeMap<String, u64> {
    by_text(amounts, |amount| *amount)
}

/// Decodes amounts by resource.
///
/// # Errors
/// [`ConvertError`] with `field` if a resource's name is invalid.
pub fn read_amounts(
    amounts: BTreeMap<String, u64>,
    field: &str,
) -> Result<BTreeMap<Name, u64>, ConvertError> {
    by_name(amounts, field, |amount| amount)
}

/// Encodes named units by resource.
#[must_use]
pub fn unit_names(units: &Units) -> BTreeMap<String, v1::UnitNames> {
    by_text(units, |names| v1::UnitNames { names: names.clone() })
}

/// Decodes named units by resource.
///
/// # Errors
/// [`ConvertError`] with `field` if a resource's name is invalid.
pub fn read_units(
    units: BTreeMap<String, v1::UnitNames>,
    field: &str,
) -> Result<Units, ConvertError> {
    by_name(units, field, |units| units.names)
}

pub(super) fn by_text<T, U>(
    map: &BTreeMap<Name, T>,
    value: impl Fn(&T) -> U,
) -> BTreeMap<String, U> {
    map.iter().map(|(name, item)| (name.to_string(), value(item))).collect()
}

pub(super) fn by_name<T, U>(
    map: BTreeMap<String, T>,
    field: &str,
    value: impl Fn(T) -> U,
) -> Result<BTreeMap<Name, U>, ConvertError> {
    map.into_iter().map(|(text, item)| Ok((name(&text, field)?, value(item)))).collect()
}

fields!(PartitionNeeds = v1::PartitionNeeds { needs, requires, .. });

fields!(Holding = v1::Holding {
    worker,
    pool_units,
    worker_units,
    is_outdated as outdated,
    revoked_until_ms,
    ..
});
