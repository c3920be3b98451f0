//! Consensus and controllers in simulated clusters, and the test clusters themselves.

mod cluster;
mod simulation;
mod traces;
mod workflows;
