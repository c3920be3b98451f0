//! The options of `run` that test the user's own program.

use clap::Args;
use quorate_core::base::duration;

use crate::{nemesis::fault::FaultClass, net::NODES_MAX};

/// The shard set that the sidecar serves.
const SHARD_SET: &str = "test";

/// The program under test.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Your own program")]
pub(crate) struct ProgramArgs {
    /// Number of copies, each on its own host.
    #[arg(long, default_value_t = 3, requires = "command", value_parser = clap::value_parser!(u64).range(1..=NODES_MAX))]
    pub(crate) workers: u64,
    /// Run each copy under `quorate sidecar --map`, with this many shards. Otherwise it runs directly,
    /// and finds the cluster in QUORATE_ENDPOINTS.
    #[arg(long, value_name = "COUNT", requires = "command", value_parser = clap::value_parser!(u32).range(1..=4096))]
    shards: Option<u32>,
    /// The copies embed the coordinators. Each must use {data}, {peer} and {seeds}, and serve clients at {client},
    /// without TLS (`NodeBuilder::plain`).
    #[arg(long, requires = "command", conflicts_with_all = ["shards", "nodes"])]
    pub(crate) embedded: bool,
    /// Shell command that runs once the cluster is up, for example to apply a network.
    #[arg(long, value_name = "COMMAND", requires = "command")]
    pub(crate) setup: Option<String>,
    /// Shell command that sends load to {workers} until it gets SIGTERM.
    #[arg(long, value_name = "COMMAND", requires = "command")]
    pub(crate) client: Option<String>,
    /// Shell command that runs after recovery. The run is invalid if it fails.
    #[arg(long, value_name = "COMMAND", requires = "command")]
    pub(crate) check: Option<String>,
    /// The run is invalid if a shard is unserved for longer, such as 15s [default: only reported].
    #[arg(long, value_name = "DURATION", requires = "command", value_parser = millis)]
    pub(crate) max_unserved: Option<u64>,
    /// The program to test instead of a workload. In its arguments, {address}, {host} and {port} are
    /// where it should listen, {name} its name, {data} its directory and {log} the file for what it
    /// does. Each is also a variable, such as JEPSEN_LOG. See docs/guides/fault-tests.md.
    #[arg(last = true, conflicts_with_all = ["workload", "service", "python", "tls", "policies", "reads", "rate", "clients", "edn"])]
    pub(crate) command: Vec<String>,
}

fn millis(text: &str) -> Result<u64, &'static str> {
    duration::millis(text, 1_000).ok_or(duration::RULE)
}

impl ProgramArgs {
    /// The command line of a copy, given the path of the `quorate` command.
    pub(crate) fn words(&self, quorate: &str) -> Vec<String> {
        let sidecar = self.shards.into_iter().flat_map(|count| {
            [
                quorate,
                "sidecar",
                SHARD_SET,
                "--shards",
                &count.to_string(),
                "--map",
                "--name",
                "{name}",
                "--",
            ]
            .map(str::to_owned)
        });
        sidecar.chain(self.command.iter().cloned()).collect()
    }

    /// Whether the program is known to own shards.
    pub(crate) const fn has_sidecar(&self) -> bool {
        self.shards.is_some()
    }

    /// The other classes need TLS, host names, or control of the coordinators' configuration.
    pub(crate) fn supports(&self, class: FaultClass) -> bool {
        match class {
            FaultClass::None | FaultClass::Mixed | FaultClass::Loss | FaultClass::Delay => true,
            FaultClass::Wipe | FaultClass::Cpu | FaultClass::Dns | FaultClass::Membership => false,
            FaultClass::SlowFollower => false,
            _ => !self.embedded || class.on_worker().is_some(),
        }
    }
}
