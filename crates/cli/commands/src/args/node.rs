//! Arguments of `dev` and `serve`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

/// How logs look: lines for people, or one JSON object per line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    // The variants have no doc comments, because clap would list them in the help.
    Text,
    Json,
}

/// What is logged, to standard error.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Logging")]
pub(crate) struct Logging {
    /// Log level (error, warn, info, debug, trace), or levels by module, such as
    /// info,quorate_node=debug. The Raft library, openraft, logs only errors unless the filter
    /// names it
    #[arg(long, value_name = "FILTER", env = "RUST_LOG", hide_env_values = true)]
    pub(crate) log: Option<String>,
    /// Log format: human-readable lines, or one JSON object per line
    #[arg(long, value_enum, value_name = "FORMAT")]
    pub(crate) log_format: Option<LogFormat>,
}

/// Starts three coordinators on this machine.
#[derive(Debug, Args)]
#[command(after_help = DEV_EXAMPLES)]
pub(crate) struct Dev {
    /// Directory for the data, which is kept when the cluster stops. Without this option, the data
    /// is in a temporary directory that is removed at the end
    #[arg(long, value_name = "DIR", env = "QUORATE_DEV_DIR", hide_env_values = true)]
    pub(crate) dir: Option<PathBuf>,
    /// Coordinator N (1 to 3) uses the ports PORT+N for clients, PORT+100+N for peers and PORT+200+N
    /// for metrics; 0 picks free ports [default: 7100, or the ports of the cluster in --dir]
    #[arg(long, value_name = "PORT", value_parser = base_port)]
    pub(crate) base_port: Option<u16>,
    /// Run each coordinator in its own process, so that you can kill one
    #[arg(long)]
    pub(crate) processes: bool,
    /// Also start this many workers that run a demo, each in its own process
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true,
        value_parser = clap::value_parser!(u16).range(..=64))]
    pub(crate) workers: u16,
    /// Be the worker of the demo that has this name
    #[arg(long, value_name = "NAME", hide = true)]
    pub(crate) as_worker: Option<String>,
    /// Use mutual TLS with generated certificates, and write a profile with your credentials
    #[arg(long)]
    pub(crate) tls: bool,
    /// Also serve etcd's v3 API on the client ports, for etcdctl and etcd's client libraries
    #[arg(long)]
    pub(crate) etcd: bool,
    /// What is logged
    #[command(flatten)]
    pub(crate) logging: Logging,
}

/// The highest port used is the base + 203.
fn base_port(text: &str) -> Result<u16, String> {
    match text.parse::<u16>() {
        Ok(port) if port <= u16::MAX - 203 => Ok(port),
        _ => Err(format!("must be 0 to {}", u16::MAX - 203)),
    }
}

const DEV_EXAMPLES: &str = "\
Ctrl-C stops the cluster.

Examples:
  quorate dev                          keep the data in a temporary directory
  quorate dev --dir ./quorate-data     keep the data; the same command starts the cluster again
  quorate dev --processes              print process ids; kill one to see failover
  quorate dev --processes --workers 3  run a demo; kill a worker to see it recover
  quorate dev --tls                    try mutual TLS, roles and accounts
  quorate dev --etcd                   try etcdctl, or a program written for etcd
  quorate dev --base-port 0            pick free ports and print them";

/// Runs one coordinator.
#[derive(Debug, Args)]
#[command(after_help = SERVE_EXAMPLES)]
pub(crate) struct Serve {
    /// Configuration file
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG", hide_env_values = true)]
    pub(crate) config: PathBuf,
    /// Data directory; overrides node.data_dir of the file
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR", hide_env_values = true)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Stop when standard input closes, so that this process exits with its parent
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
    /// What is logged
    #[command(flatten)]
    pub(crate) logging: Logging,
}

const SERVE_EXAMPLES: &str = "\
Each field of the configuration file can also be set by an environment variable, such as
QUORATE_RAFT_HEARTBEAT_MS for heartbeat_ms in [raft]. Flags override environment variables,
which override the file.

SIGTERM and Ctrl-C shut the coordinator down gracefully. It exits with an error if its data is
corrupt or cannot be written.

Examples:
  quorate serve --config config/node1.toml --data-dir /var/lib/quorate
  QUORATE_DATA_DIR=/var/lib/quorate quorate serve --config node1.toml --log-format json";

/// What to do with configuration files.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Check configuration files without starting a coordinator
    #[command(after_help = CHECK_EXAMPLES)]
    Check {
        /// Configuration files
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// Print a configuration file with every field, its default and a comment
    #[command(after_help = DEFAULT_EXAMPLES)]
    Default {
        /// Print only the fields that a cluster on three machines needs
        #[arg(long)]
        minimal: bool,
    },
}

const CHECK_EXAMPLES: &str = "\
Applies environment variables such as QUORATE_DATA_DIR, as `serve` does. Lists all errors in each
file. The exit code is 2 if there are any errors. Files that are given together are also checked
against each other, for example for a duplicate node.id.

Examples:
  quorate config check config/node1.toml
  quorate config check config/node1.toml config/node2.toml config/node3.toml --output json";

const DEFAULT_EXAMPLES: &str = "\
The full file is for the first of three coordinators on one machine. The minimal file is for three
machines, and is the same on each machine. Replace its seeds with the addresses of your machines.
The minimal file uses TLS, with the files that `quorate certificate init --coordinators HOST,...`
creates.

Examples:
  quorate config default --minimal > node.toml
  quorate config default > node1.toml";
