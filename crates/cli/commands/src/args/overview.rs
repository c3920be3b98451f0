//! The help of `quorate` itself: its commands, grouped by task, on one screen.

use std::fmt::Write as _;

/// Each task with its commands. A test checks that none is missing.
const TASKS: [(&str, &[&str]); 6] = [
    ("Run a cluster", &["dev", "serve", "config", "member", "settings", "quota"]),
    ("See what happens", &["status", "health", "events", "history", "watch"]),
    (
        "Partitions and their workers",
        &[
            "shards",
            "partition",
            "worker",
            "sidecar",
            "connection",
            "balance",
            "maintenance",
            "network",
        ],
    ),
    ("Keys, locks and resources", &["kv", "lock", "locks", "session", "pool", "allocation"]),
    ("Back up and recover", &["snapshot", "recover", "choose", "import"]),
    ("Access and tools", &["certificate", "account", "role", "whoami", "bench", "completions"]),
];

const INTRODUCTION: &str = "\
Runs and operates Quorate, an embedded, consensus-backed cluster store.

Its coordinators agree on which worker owns each partition, which resources
are allocated, how partitions are connected, and on your own keys.

Usage: quorate [OPTIONS] <COMMAND>
";

const CLOSING: &str = "
Options of every command; `quorate status --help` explains them:
  --endpoints <HOST:PORT,...>   coordinators to contact [env: QUORATE_ENDPOINTS]
  -o, --output <table|json>     also --wide, --timeout, --reason, --label,
                                --exactly-once, -h or --help, -V or --version
  --ca, --cert, --key, --token-file   TLS and authentication
A profile holds endpoints and credentials: the file that QUORATE_PROFILE names,
or ~/.config/quorate/profile.toml.

Examples:
  quorate dev                          start three coordinators on this machine
  quorate status                       show the leader and each coordinator
  quorate shards create carts 64       create 64 partitions for your workers
  quorate shards show carts --watch    follow their owners
  quorate kv put greeting hello        write a key

Exit codes: 0 success, 1 rejected, 2 wrong usage, 3 not found, 4 unavailable
(nothing was changed), 5 outcome unknown (a change may have been applied),
6 lock lost.
";

/// Replaces the help of the top command. The descriptions are those of its subcommands.
pub(super) fn with_overview(command: clap::Command) -> clap::Command {
    let mut help = INTRODUCTION.to_owned();
    for (task, names) in TASKS {
        // Writing to a string cannot fail.
        let _ = writeln!(help, "\n{task}:");
        for subcommand in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let about = subcommand.get_about().unwrap_or_default();
            let _ = writeln!(help, "  {:<12} {about}", subcommand.get_name());
        }
    }
    command.override_help(help + CLOSING)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn it_has_each_command_and_option_and_fits_80_lines_of_80_characters() {
        let mut command = with_overview(Cli::command());
        let help = command.render_long_help().to_string();
        assert!(help.lines().count() <= 80, "{help}");
        for line in help.lines() {
            assert!(line.len() <= 80, "{line}");
        }

        let listed: Vec<&str> = TASKS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        assert_eq!(listed.len(), command.get_subcommands().count());
        for name in command.get_subcommands().map(clap::Command::get_name) {
            assert!(listed.contains(&name), "{name}");
        }
        for option in command.get_arguments().filter_map(clap::Arg::get_long) {
            assert!(help.contains(&format!("--{option}")), "{option}");
        }
    }
}
