//! The client library: against simulated clusters, against scripted coordinators, and its network files.

mod cluster;
mod network_files;
mod scripted;
