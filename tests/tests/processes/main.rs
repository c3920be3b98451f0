//! Tests that need real processes, sockets or files. All others belong in `contracts`, in simulated time.

mod addresses;
mod backup;
mod bad_input;
mod crash;
mod dashboards;
mod disk;
mod etcd;
mod limiter;
mod membership;
mod older_copy;
mod once;
mod operations;
mod ownership;
mod recovery;
mod released;
mod running;
mod security;
mod sharded_service;
mod supervision;
mod tour;
mod workers;
mod workflows;
