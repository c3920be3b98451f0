//! The built command against real processes: what it prints, in tables and JSON, and how it exits.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, helpers too")]

mod certificate;
mod cluster;
mod definition;
mod deploys;
mod dev;
mod escapes;
mod etcd;
mod files;
mod follow;
mod guard;
mod harness;
mod health;
mod history;
mod import;
mod kv;
mod limits;
mod lock;
mod member;
mod messages;
mod network;
mod offline;
mod operator;
mod pipelining;
mod plan;
mod policies;
mod pool;
mod portable;
mod private;
mod programs;
mod quota;
mod secured;
mod seeds;
mod serve;
mod serving;
mod session;
mod settings;
mod sidecar;
mod state;
mod status;
mod trees;
mod watch;
mod worker;
