//! Scripts and properties of the planners.

mod allocation;
mod partitioning;
mod placement;
mod scaling;
mod scaling_traces;
