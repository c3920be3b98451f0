//! Tests that need real processes, sockets or files. All others belong in `contracts`, in simulated time.

mod access;
mod bad_input;
mod cluster;
mod dashboards;
mod dataflow;
mod keys;
mod operations;
mod registry;
mod sessions;
mod stored;
mod tour;
