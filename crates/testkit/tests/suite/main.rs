//! Consensus and controllers in simulated clusters, and the test clusters themselves.

mod cluster;
mod service;
mod simulation;
mod traces;
mod workflows;
