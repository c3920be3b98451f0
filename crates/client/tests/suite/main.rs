//! The client library: against simulated clusters, against scripted coordinators, and its network files.

mod dataflow;
mod scripted;
mod simulated;
