//! Golden traces: short runs of the real protocol, in simulated time, that a reader can follow.
//!
//! Each test has a file of its name. The file's leading `#` lines explain it, and the rest is what
//! happened. After a change of the protocol, run with `UPDATE_GOLDEN=1` and review the diff.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod consensus;
mod holding;

use std::{env, fs, path::Path, time::Duration};

use quorate_core::MemberId;
use quorate_testkit::{Conditions, SimCluster, internal::SimProgram, repeats};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// An idle cluster of three, whose messages all take a millisecond, and a program.
struct Stage {
    cluster: SimCluster,
    leader: MemberId,
    followers: [MemberId; 2],
    program: SimProgram,
}

impl Stage {
    async fn new() -> Self {
        let cluster = SimCluster::serving(3).await;
        let delay = Duration::from_millis(1);
        let conditions = Conditions { delay_min: delay, delay_max: delay, ..Conditions::default() };
        cluster.network().set_conditions(conditions);
        // A new cluster writes its settings, and each member its memory limit.
        sleep(3 * SECOND).await;
        let leader = cluster.leader(SECOND).await.unwrap();
        let followers: Vec<_> = cluster.members().filter(|id| *id != leader).collect();
        let (followers, program) = (followers.try_into().unwrap(), cluster.program());
        Self { cluster, leader, followers, program }
    }

    /// A client that prefers `first`, and whose session for writes is open.
    async fn client(&self, first: MemberId) -> quorate_client::Client {
        let first = self.cluster.endpoint(first);
        let client =
            self.program.client_with(|config| config.endpoints.sort_by_key(|it| *it != first));
        client.put("first", "write").await.unwrap();
        sleep(SECOND / 10).await;
        client
    }

    /// `A` is the member that leads at the start.
    fn names(&self) -> Vec<(MemberId, &'static str)> {
        let [b, c] = self.followers;
        vec![(self.leader, "A"), (b, "B"), (c, "C"), (self.program.id(), "client")]
    }
}

/// Compares a trace with its file.
fn check(name: &str, trace: &str) {
    if !repeats() {
        return quorate_skip::dependency("built without --cfg tokio_unstable (.cargo/config.toml)");
    }
    if env::var("QUORATE_SEED").is_ok_and(|seed| seed != "1") {
        return quorate_skip::dependency("the golden traces are those of QUORATE_SEED=1");
    }
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/suite/traces");
    let file = folder.join(name).with_extension("txt");
    let golden = fs::read_to_string(&file).unwrap();
    let explanation = golden.split_inclusive('\n').take_while(|line| line.starts_with('#'));
    let actual = format!("{}\n{trace}", explanation.collect::<String>());
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&file, &actual).unwrap();
    } else {
        let line = 1 + actual.lines().zip(golden.lines()).take_while(|(a, b)| a == b).count();
        let (file, hint) = (file.display(), "UPDATE_GOLDEN=1 rewrites it");
        assert!(actual == golden, "{file}:{line} differs from this trace ({hint}):\n{actual}");
    }
}
