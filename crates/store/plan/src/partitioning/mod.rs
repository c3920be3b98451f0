//! Divides a network's processes into partitions: the interface of a strategy, the built-in
//! strategies, and the metrics that compare their results.

mod affinity_units;
pub(crate) mod assignment;
pub(crate) mod constrained;
pub(crate) mod facts;
pub(crate) mod load_based;
mod loads;
pub(crate) mod multilevel;
pub(crate) mod round_robin;
mod shortlist;
pub(crate) mod strategies;
pub(crate) mod strategy;
pub(crate) mod tags;
pub(crate) mod topology;
pub(crate) mod view;
