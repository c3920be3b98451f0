//! Scripts and properties of the planners.

mod allocations;
mod dataflow;
mod registry;
mod scaling_traces;
