//! Arguments of `lock` and `locks`.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use quorate_core::Name;

use super::values;

/// Runs a command under a lock.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Lock {
    /// Name of the lock
    #[arg(value_name = "NAME", value_parser = values::name)]
    pub(crate) name: Name,
    /// Session TTL: how long the lock stays held if this process or its machine dies
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = values::duration)]
    pub(crate) ttl: Duration,
    /// Maximum time to wait for the lock and for the cluster to be reachable, in seconds or with a
    /// unit, such as 10m. With 0, the command does not wait [default: no limit]
    #[arg(long, value_name = "SECONDS", value_parser = values::wait)]
    pub(crate) wait: Option<Duration>,
    /// If the command ends normally, do not stop the background processes (daemons) that it has
    /// detached. They keep running without the lock
    #[arg(long)]
    pub(crate) keep_daemons: bool,
    /// Command to run, with its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

/// Lists holders and waiters.
#[derive(Debug, Args)]
#[command(after_help = LIST_EXAMPLES)]
pub(crate) struct Locks {
    /// Show only this lock, such as backup or lock/backup [default: all locks and elections]
    #[arg(value_name = "NAME", conflicts_with = "prefix")]
    pub(crate) name: Option<String>,
    /// Show only the locks whose keys begin with this prefix
    #[arg(long, value_name = "PREFIX")]
    pub(crate) prefix: Option<String>,
}

const LIST_EXAMPLES: &str = "\
Prints each lock's holder, and then its waiters in the order in which they will get the lock.
Elections and the locks of etcd's clients are listed too. A lock is shown by the prefix of its keys,
such as lock/backup, and only if you may read those keys.

QUEUED is the time since the client asked for the lock. CLIENT shows the user, host and program that
the client has reported, followed by the client's account and label. `quorate session evict ID`
takes a lock away from its holder.

Examples:
  quorate locks
  quorate locks backup
  quorate locks --prefix elections/ --output json";

const EXAMPLES: &str = "\
Waits for the lock, runs the command in its own process group, and releases the lock when the
command ends. If descendants of the command are still running, they are stopped before the lock is
released: they get SIGTERM, and SIGKILL a quarter of the TTL later.

`quorate locks` shows the holder and the waiters, each with its user, host, program and --label.
The arguments of the command are never recorded.

Exit code: that of the command (128 + N if signal N ended it); 1 if the lock was not free within
--wait; 6 if the lock was lost while the command ran, because the cluster was unreachable for
too long or somebody evicted the lock's session.

When the lock is lost, the command is stopped before another client can get the lock. A supervisor
process sends SIGTERM to the command and all its descendants when 64% of the TTL has passed since
the last renewal, and SIGKILL at 89%. The supervisor also does this if `lock` itself hangs. If
`lock` is killed, the supervisor sends SIGTERM immediately and SIGKILL a quarter of the TTL later.

Ctrl-C and SIGTERM are passed on to the command and its descendants. A second such signal kills
them. SIGHUP, SIGUSR1 and SIGUSR2 are passed on to the command's process group. Ctrl-Z does not
suspend the command, because a suspended `lock` could not renew its session. If the command reads
from the terminal, Ctrl-C goes to it directly.

Environment variables of the command:
  QUORATE_LOCK_NAME     name of the lock
  QUORATE_LOCK_TOKEN    fencing token: an integer that grows with every holder. Send it along with
                        every effect, and let the receiver refuse a token lower than one it has seen
  QUORATE_LOCK_EPOCH    the fencing token in two parts, such as 0.12; do not compare it as a number
  QUORATE_LOCK_KEY      key that exists while the lock is held, for `if exists` in a transaction
  QUORATE_LOCK_SESSION  session that holds the lock

Examples:
  quorate lock backup -- ./backup.sh
  quorate lock deploy --wait 30 --ttl 5s -- make deploy
  quorate lock once --wait 0 -- true || echo 'another client holds the lock'";
