//! Dataflow networks and the workers that run them.

mod running;
mod workers;
mod workflows;
