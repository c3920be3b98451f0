//! The command line as types: every command, flag and help text.
//!
//! Owns names, defaults, parsing and examples. Must not know how commands are executed.

mod access;
mod bench;
mod cluster;
mod connection;
mod health;
mod history;
mod import;
mod kv;
mod lock;
mod member;
mod messages;
mod network;
mod node;
mod overview;
mod pool;
mod prefix;
mod quota;
mod recover;
mod security;
mod session;
mod settings;
mod shards;
mod sidecar;
mod snapshot;
mod state;
mod values;
mod watch;
mod worker;

use std::time::Duration;

use clap::{
    Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, parser::ValueSource,
};
use clap_complete::Shell;

pub(crate) use self::{
    access::{AccountCommand, RoleCommand},
    bench::{
        BenchCommand, BenchFailover, BenchGet, BenchLoad, BenchMessages, BenchPut, BenchWatch,
        Pauses,
    },
    cluster::Status,
    connection::{ConnectionCommand, ConnectionList, ConnectionMatrix, ConnectionReport},
    health::Events,
    history::History,
    import::{EtcdSource, ImportCommand, ImportEtcd},
    kv::{KvCommand, KvDelete, KvGet, KvImport, KvList, KvPut, KvTxn},
    lock::{Lock, Locks},
    member::{MemberCommand, Rejoin, Replace},
    messages::{NetworkFailed, NetworkRequest, NetworkSend},
    network::{NetworkCommand, NetworkFile, NetworkGraph, NetworkPlan, PartitionCommand},
    node::{ConfigCommand, Dev, LogFormat, Serve},
    pool::{AllocationCommand, AllocationRequest, PoolCommand, PoolRun},
    prefix::Selection,
    quota::QuotaCommand,
    recover::{Choose, Overrides, Recover},
    security::{CertificateCommand, Secured, ServingCertificate},
    session::SessionCommand,
    settings::{Balance, SettingsCommand, Switch},
    shards::{SetOptions, ShardEnds, ShardNames, ShardNeeds, ShardsCommand, ShardsSync},
    sidecar::Sidecar,
    snapshot::{SnapshotCommand, SnapshotRestore, SnapshotSave},
    state::{NetworkRename, NetworkReset, NetworkRewind},
    values::endpoint,
    watch::{Follow, Watch},
    worker::{DeclaredWorker, DrainOptions, WorkerCommand, WorkerPort, WorkerRegister, WorkerRun},
};
use crate::output::Format;

/// The value of `--label` if none is given.
pub(crate) const DEFAULT_LABEL: &str = "quorate";
const LABEL_VARIABLE: &str = "QUORATE_LABEL";

/// The client addresses of the local cluster that `quorate dev` starts by default.
const DEFAULT_ENDPOINTS: &str = "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103";

/// Parses this process's command line. Exits on a usage error, or after printing help.
pub(crate) fn parse() -> Cli {
    let matches = overview::with_overview(Cli::command()).get_matches();
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let is_option = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
    // A certificate on the command line overrides a token from the environment.
    if is_option("cert") && !is_option("token_file") {
        cli.global.secured.token_file = None;
    }
    // Where `--label` selects workers, it does not say who makes the change.
    if let Command::Worker(WorkerCommand::Drain { workers, .. } | WorkerCommand::Undrain(workers)) =
        &cli.command
        && workers.name.is_none()
    {
        cli.global.label = std::env::var(LABEL_VARIABLE).unwrap_or_else(|_| DEFAULT_LABEL.into());
    }
    cli
}

/// The whole command line.
#[derive(Debug, Parser)]
#[command(
    name = "quorate",
    version,
    about = "Runs and operates a Quorate cluster",
    propagate_version = true,
    disable_help_subcommand = true,
    args_override_self = true
)]
pub(crate) struct Cli {
    /// What every command understands.
    #[command(flatten)]
    pub(crate) global: Global,
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Global {
    /// Returns whether the endpoints are the default ones.
    pub(crate) fn has_default_endpoints(&self) -> bool {
        self.endpoints.join(",") == DEFAULT_ENDPOINTS
    }
}

/// What every command understands.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Addresses of coordinators; if one is unreachable, the next is tried
    #[arg(
        long,
        global = true,
        env = "QUORATE_ENDPOINTS",
        default_value = DEFAULT_ENDPOINTS,
        value_delimiter = ',',
        value_name = "HOST:PORT,...",
        hide_env_values = true,
        value_parser = values::endpoint
    )]
    pub(crate) endpoints: Vec<String>,

    /// Output format: `table` prints aligned columns, and `json` prints one JSON object per line.
    /// `toml` prints a network file, and is only for `network get`
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Table, value_name = "FORMAT")]
    pub(crate) output: Format,

    /// Show all columns, and keep long text on one line. Without this option, tables are made to
    /// fit into 80 characters
    #[arg(long, global = true)]
    pub(crate) wide: bool,

    /// Timeout for each request, such as 500ms, 5s or 1m [default: 5s]
    #[arg(long, global = true, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) timeout: Option<Duration>,

    /// Reason for this change; `watch` and `history` show it
    #[arg(long, global = true, default_value = "", hide_default_value = true, value_name = "TEXT")]
    pub(crate) reason: String,

    /// Author of this change; `watch` and `history` show it
    #[arg(
        long,
        global = true,
        env = LABEL_VARIABLE,
        default_value = DEFAULT_LABEL,
        value_name = "TEXT",
        hide_env_values = true
    )]
    pub(crate) label: String,

    /// Retry a change whose response was lost, without applying it twice. For this, the command
    /// opens and closes a session, which uses two more revisions. Without this option, a lost
    /// response ends the command with exit code 5
    #[arg(long, global = true)]
    pub(crate) exactly_once: bool,

    /// How connections are secured
    #[command(flatten)]
    pub(crate) secured: Secured,
}

impl Global {
    /// Time limit for each request.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(Duration::from_secs(5))
    }

    /// Time limit for coordinators to start and catch up.
    pub(crate) fn startup_timeout(&self) -> Duration {
        self.timeout.unwrap_or(Duration::from_secs(600))
    }
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start a cluster of three coordinators on this machine
    Dev(Dev),
    /// Run one coordinator
    Serve(Serve),
    /// Check configuration files, or print an example
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Create and renew certificates for TLS and mutual TLS
    #[command(subcommand)]
    Certificate(CertificateCommand),
    /// Show each coordinator, the leader and the fault tolerance
    Status(Status),
    /// List, add, remove and replace coordinators; transfer leadership
    #[command(subcommand)]
    Member(MemberCommand),
    /// Write, read and delete keys, and run transactions
    #[command(subcommand)]
    Kv(KvCommand),
    /// Follow changes as they are committed
    Watch(Watch),
    /// List past changes, with who made them and why
    History(History),
    /// List past events, such as lost workers and moved partitions
    Events(Events),
    /// List active alerts
    #[command(after_help = health::HEALTH_EXAMPLES)]
    Health,
    /// Take a lock, run a command, release the lock
    Lock(Lock),
    /// List who holds each lock and who waits for it
    Locks(Locks),
    /// Create, inspect, change and delete shard sets, hashed or named
    #[command(subcommand)]
    Shards(ShardsCommand),
    /// Let a program in any language own shards, through JSON lines
    Sidecar(Sidecar),
    /// Create, update, inspect, scale and delete dataflow networks
    #[command(subcommand)]
    Network(NetworkCommand),
    /// List, move, split and merge partitions
    #[command(subcommand)]
    Partition(PartitionCommand),
    /// List, inspect, retry and report connections between partitions
    #[command(subcommand)]
    Connection(ConnectionCommand),
    /// Register, list, drain and remove workers
    #[command(subcommand)]
    Worker(WorkerCommand),
    /// Create, list and delete resource pools that tenants share
    #[command(subcommand)]
    Pool(PoolCommand),
    /// Request, list and release allocations of a resource pool
    #[command(subcommand)]
    Allocation(AllocationCommand),
    /// Even out load and traffic among workers, or preview the moves
    Balance(Balance),
    /// List and change the cluster's settings
    #[command(subcommand)]
    Settings(SettingsCommand),
    /// List and change the quotas of the store, prefixes and networks
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Pause or resume automatic balancing, scaling and splitting
    #[command(after_help = settings::MAINTENANCE_EXAMPLES)]
    Maintenance {
        /// Whether maintenance mode is on
        switch: Switch,
    },
    /// Save, inspect and restore backups
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Make a new cluster from one coordinator after quorum loss
    Recover(Recover),
    /// Choose which of two rival clusters continues
    Choose(Choose),
    /// Copy the data of another store into a backup
    #[command(subcommand)]
    Import(ImportCommand),
    /// List and evict sessions
    #[command(subcommand)]
    Session(SessionCommand),
    /// List, change and delete roles and their permissions (RBAC)
    #[command(subcommand)]
    Role(RoleCommand),
    /// List, change and delete accounts, and create tokens for them
    #[command(subcommand)]
    Account(AccountCommand),
    /// Show your account and its permissions
    #[command(after_help = access::WHOAMI_EXAMPLES)]
    Whoami,
    /// Measure throughput, latency and failover; check every reply
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Print a shell completion script
    #[command(after_help = COMPLETIONS_EXAMPLES)]
    Completions {
        /// The shell
        shell: Shell,
    },
}

impl Command {
    /// Returns whether the command contacts running coordinators, so that a profile applies.
    pub(crate) fn contacts_coordinators(&self) -> bool {
        !matches!(
            self,
            Self::Dev(_)
                | Self::Serve(_)
                | Self::Config(_)
                | Self::Certificate(_)
                | Self::Recover(_)
                | Self::Choose(_)
                | Self::Import(_)
                | Self::Completions { .. }
        )
    }
}

const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  quorate completions bash > /etc/bash_completion.d/quorate
  quorate completions zsh > ~/.zfunc/_quorate";

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, error::ErrorKind};

    use super::*;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(line.split_whitespace())
    }

    #[test]
    fn the_command_tree_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_has_examples_and_a_description() {
        fn visit(command: &clap::Command, path: &str) {
            let path = format!("{path} {}", command.get_name());
            assert!(command.get_about().is_some(), "{path} has no description");
            if !command.has_subcommands() {
                let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
                assert!(help.contains("Example"), "{path} has no examples");
            }
            for argument in command.get_arguments().filter(|a| !a.is_hide_set()) {
                assert!(argument.get_help().is_some(), "{path}: {} has no help", argument.get_id());
            }
            command.get_subcommands().for_each(|command| visit(command, &path));
        }
        visit(&Cli::command(), "");
    }

    #[test]
    fn usage_has_what_is_required_in_the_order_in_which_it_is_typed() {
        fn visit(command: &mut clap::Command) {
            let usage = command.render_usage().to_string();
            let mut rest = usage.as_str();
            let (given, named): (Vec<_>, Vec<_>) =
                command.get_arguments().partition(|it| it.is_positional() && !it.is_last_set());
            for argument in given.into_iter().chain(named).filter(|it| it.is_required_set()) {
                let shown = match argument.get_long() {
                    Some(long) => format!("--{long}"),
                    None => argument.get_value_names().unwrap()[0].to_string(),
                };
                let at = rest.find(&shown).unwrap_or_else(|| panic!("{shown} in {usage}"));
                rest = &rest[at + shown.len()..];
            }
            command.get_subcommands_mut().for_each(visit);
        }
        let mut all = Cli::command();
        all.build();
        visit(&mut all);
    }

    #[test]
    fn global_flags_are_read_before_and_after_the_command() {
        for line in [
            "quorate --endpoints a:1,b:2 --output json --timeout 250ms status",
            "quorate status --endpoints a:1,b:2 --output json --timeout 250ms",
        ] {
            let cli = parse(line).unwrap();
            assert_eq!(cli.global.endpoints, ["a:1", "b:2"]);
            assert_eq!(cli.global.output, Format::Json);
            assert_eq!(cli.global.timeout(), Duration::from_millis(250));
        }
    }

    #[test]
    fn bad_flags_are_usage_errors() {
        for line in [
            "quorate",
            "quorate status --timeout soon",
            "quorate status --endpoints nowhere",
            "quorate status --output yaml",
            "quorate kv get",
            "quorate kv get a --consistency sometimes",
            "quorate kv put a",
            "quorate kv put a b --file c",
            "quorate kv delete",
            "quorate kv delete a --all",
            "quorate watch --from 3 --snapshot",
            "quorate watch --kind nonsense",
            "quorate watch --partition net",
            "quorate watch --count 0",
            "quorate history a --prefix b",
            "quorate events --type nonsense",
            "quorate events --network a/b",
            "quorate lock a",
            "quorate lock a true",
            "quorate lock a --wait soon -- true",
            "quorate network apply",
            "quorate network apply f --name -x",
            "quorate network apply f --partitions 0",
            "quorate bench put --clients 0",
            "quorate bench watch --value-size 8",
            "quorate partition move",
            "quorate partition move net",
            "quorate worker register",
            "quorate worker register --name a/b",
            "quorate worker register --name a --capacity cpu",
            "quorate worker register --name a --labels zone",
            "quorate worker drain",
            "quorate pool create",
            "quorate pool create a --capacity cpu",
            "quorate allocation request p --tenant a --amount cpu=1",
            "quorate allocation release 17",
            "quorate sidecar a --named --shards 4 -- true",
            "quorate sidecar a --shards 4",
            "quorate sidecar a --follow --name w -- true",
            "quorate sidecar a --named --resizable -- true",
            "quorate shards create carts",
            "quorate shards create carts 4 --named",
            "quorate shards add ingest",
            "quorate shards add ingest -draft",
            "quorate shards sync ingest",
            "quorate shards set carts --pool p --no-pool",
            "quorate shards connect carts",
            "quorate shards connect carts totals/",
            "quorate serve",
            "quorate member add",
            "quorate member add 0 --peer a:1 --client a:2",
            "quorate member promote",
            "quorate member replace 3 --peer a:1",
            "quorate member rejoin",
            "quorate role set a --allow everything",
            "quorate role set a --allow \"read members:1\"",
            "quorate account token a --days 0",
            "quorate snapshot save",
            "quorate snapshot restore f",
            "quorate snapshot restore f --config a --cluster-id 0123456789abcdef",
            "quorate snapshot save f --data-dir d --consistency local",
            "quorate import etcd f",
            "quorate import etcd f --from a:1 --user root",
            "quorate import etcd f --from a:1 --etcd-cert c --etcd-key k",
            "quorate nonsense",
        ] {
            let error = parse(line).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}: {error}");
        }
    }

    #[test]
    fn help_is_no_error() {
        let error = parse("quorate kv --help").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::DisplayHelp);
        assert_eq!(error.exit_code(), 0);
    }
}
