//! Chooses the partitions that move: to repair a constraint, to avoid a dead link, to give a new
//! worker its share, or to even out load and traffic.

mod balance;
mod budget;
mod detour;
pub(crate) mod join;
pub(crate) mod rebalance;
mod repair;
pub(crate) mod restraints;
mod traffic;
