//! Dataflow networks and the workers that run them.

mod scaling;
