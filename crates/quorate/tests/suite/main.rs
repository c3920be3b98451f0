//! Shards, singletons and typed values on simulated clusters. Each copy of a service is a program of its own.

#![expect(clippy::unwrap_used, reason = "tests")]

mod cancellation;
#[path = "../common/mod.rs"]
mod common;
mod handlers;
mod host;
mod keys;
mod registry;
mod sessions;
mod streams;

use std::time::Duration;

use quorate::Client;
use quorate_testkit::{SimCluster, internal::SimProgram};

/// The default session TTL.
const TTL: Duration = Duration::from_secs(10);
/// The default handoff timeout.
const HANDOFF_TIMEOUT: Duration = Duration::from_secs(10);
/// The time from a holder's failure to a successor: 101% of the TTL (guarantee 17), and a second for the
/// expiry and the new grant.
const TAKEOVER_MAX: Duration = Duration::from_millis(11_100);

/// The ways in which a program stops renewing its sessions.
const FAILURES: [fn(&SimProgram); 3] = [SimProgram::kill, SimProgram::pause, SimProgram::isolate];

/// Returns the client of a new program.
fn connect(cluster: &SimCluster) -> Client {
    cluster.program().connect()
}
