//! Arguments of `kv`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use quorate_client::Consistency;

use super::{Follow, Selection, values};
use crate::failure::Failure;

/// What to do with keys and values.
#[derive(Debug, Subcommand)]
pub(crate) enum KvCommand {
    /// Write a key
    Put(KvPut),
    /// Read a key
    Get(KvGet),
    /// Show when a key expires
    Expiry(KvExpiry),
    /// List the keys that begin with a prefix
    List(KvList),
    /// Delete a key, or all keys that begin with a prefix
    #[command(visible_alias = "del")]
    Delete(KvDelete),
    /// Run an atomic transaction with preconditions
    Txn(KvTxn),
    /// Write the keys that begin with a prefix to standard output, as JSON lines
    #[command(after_help = EXPORT_EXAMPLES)]
    Export {
        /// Export only keys that begin with this prefix [default: all keys]
        #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
        prefix: String,
    },
    /// Import keys that were exported from Quorate, etcd or Consul
    Import(KvImport),
    /// Show which prefixes take the most space
    #[command(after_help = USAGE_EXAMPLES)]
    Usage {
        /// Show only the space used by keys that begin with this prefix [default: all keys]
        #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
        prefix: String,
    },
}

const EXPORT_EXAMPLES: &str = "\
All values are from one revision. Each line has the fields key and value (or key_base64 and
value_base64), and the field expires_at_ms if the key has a TTL. Keys that are bound to a session or
lease are left out.

Examples:
  quorate kv export config/ > config.jsonl";

/// Imports keys.
#[derive(Debug, Args)]
#[command(after_help = IMPORT_EXAMPLES)]
pub(crate) struct KvImport {
    /// File with the exported keys; `-` reads standard input
    #[arg(value_name = "FILE", default_value = "-")]
    pub(crate) file: PathBuf,
    /// Also import reserved keys (see below), even if their network, lock or election is in use
    #[arg(long)]
    pub(crate) overwrite_reserved: bool,
}

const IMPORT_EXAMPLES: &str = "\
The whole file is parsed before anything is written. Imported keys overwrite existing keys, and keys
that are not in the file stay as they are. Keys in the file that have already expired are skipped.
An import of up to 500 keys and 1 MiB is atomic. If a larger import is interrupted, run it again.

Keys below networks/NAME/, lock/NAME/ and elections/NAME/ are reserved. The import skips them if the
cluster already has the network NAME, or already has any key below the same prefix. Keys that have
an etcd lease are skipped too, and Consul's flags are dropped.

Examples:
  quorate kv import config.jsonl
  etcdctl get --prefix config/ -w json | quorate kv import
  consul kv export config/ | quorate kv import";

const USAGE_EXAMPLES: &str = "\
Groups the keys by the segment of their name that follows PREFIX, and shows the size of each group
as a quota would count it. To do so, the command reads the values of all these keys.

Examples:
  quorate kv usage
  quorate kv usage cache/";

/// Writes a value.
#[derive(Debug, Args)]
#[command(
    after_help = PUT_EXAMPLES,
    group = clap::ArgGroup::new("source").required(true),
    override_usage = "quorate kv put [OPTIONS] <KEY> <VALUE|--file <FILE>>"
)]
pub(crate) struct KvPut {
    /// The key
    #[arg(value_name = "KEY")]
    pub(crate) key: String,
    /// The value; `-` reads it from standard input
    #[arg(value_name = "VALUE", group = "source", allow_hyphen_values = true)]
    pub(crate) value: Option<String>,
    /// Read the value from a file, byte for byte
    #[arg(long, value_name = "FILE", group = "source")]
    pub(crate) file: Option<PathBuf>,
    /// Print the previous value, too
    #[arg(long)]
    pub(crate) previous: bool,
    /// Delete the key after this time. Without this option, the key loses any TTL that it had
    #[arg(long, value_name = "DURATION", value_parser = values::ttl)]
    pub(crate) ttl: Option<Duration>,
}

const PUT_EXAMPLES: &str = "\
Examples:
  quorate kv put greeting hello
  quorate kv put token abc --ttl 30s
  date | quorate kv put now -
  quorate kv put logo --file logo.png";

/// Reads a value.
#[derive(Debug, Args)]
#[command(after_help = GET_EXAMPLES)]
pub(crate) struct KvGet {
    /// The key
    #[arg(value_name = "KEY")]
    pub(crate) key: String,
    /// Read consistency: linearizable, local, or at-least=REV
    #[arg(long, value_name = "LEVEL", default_value = "linearizable", value_parser = values::consistency)]
    pub(crate) consistency: Consistency,
    /// Print the value byte for byte, without a newline at the end
    #[arg(long)]
    pub(crate) raw: bool,
    /// List all keys that begin with KEY, as `kv list` does
    #[arg(long, conflicts_with = "raw")]
    pub(crate) prefix: bool,
}

const GET_EXAMPLES: &str = "\
Exit code 3 if the key does not exist.

Consistency:
  linearizable   the newest value; needs a quorum
  local          the contacted coordinator's value, which may be stale; needs no quorum
  at-least=REV   as local, but waits until that coordinator has reached this revision

Examples:
  quorate kv get greeting
  quorate kv get greeting --output json
  quorate kv get greeting --consistency local
  quorate kv get greeting --consistency at-least=42
  quorate kv get --prefix config/
  quorate kv get logo --raw > logo.png";

/// Reads when a key expires.
#[derive(Debug, Args)]
#[command(after_help = EXPIRY_EXAMPLES)]
pub(crate) struct KvExpiry {
    /// The key
    #[arg(value_name = "KEY")]
    pub(crate) key: String,
}

const EXPIRY_EXAMPLES: &str = "\
Exit code 3 if the key does not exist or has no TTL.

Examples:
  quorate kv expiry token
  quorate kv expiry token --output json";

/// Lists keys.
#[derive(Debug, Args)]
#[command(after_help = LIST_EXAMPLES)]
pub(crate) struct KvList {
    /// List only keys that begin with this prefix [default: all keys]
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// This flag has no effect, because the argument is always a prefix
    #[arg(long = "prefix")]
    pub(crate) has_prefix_flag: bool,
    /// Maximum number of keys
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..),
        conflicts_with = "watch")]
    pub(crate) limit: Option<u64>,
    /// List keys without their values
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Read consistency: linearizable, local, or at-least=REV
    #[arg(long, value_name = "LEVEL", default_value = "linearizable", value_parser = values::consistency)]
    pub(crate) consistency: Consistency,
    /// Follow changes
    #[command(flatten)]
    pub(crate) follow: Follow,
}

const LIST_EXAMPLES: &str = "\
A long list is read in several requests; keys that change in between may appear in their new
state.

Examples:
  quorate kv list
  quorate kv list config/ --keys-only
  quorate kv list config/ --limit 10 --output json
  quorate kv list config/ --watch";

/// Deletes keys.
#[derive(Debug, Args)]
#[command(after_help = DELETE_EXAMPLES, group = clap::ArgGroup::new("target").required(true).multiple(true))]
pub(crate) struct KvDelete {
    /// The key
    #[arg(value_name = "KEY", group = "target")]
    pub(crate) key: Option<String>,
    /// Delete every key that begins with this prefix, or with KEY if the option has no value. The
    /// prefix must not be empty
    #[arg(long, value_name = "PREFIX", group = "target")]
    #[expect(clippy::option_option, reason = "clap's type for an option whose value is optional")]
    pub(crate) prefix: Option<Option<String>>,
    /// Delete every key
    #[arg(long, group = "target", conflicts_with_all = ["key", "prefix"])]
    pub(crate) all: bool,
}

impl KvDelete {
    pub(crate) fn selection(&self) -> Result<Selection<'_>, Failure> {
        Selection::of(self.key.as_deref(), self.prefix.as_ref().map(Option::as_deref))
    }
}

const DELETE_EXAMPLES: &str = "\
Exit code 3 if KEY does not exist. A prefix that matches no key is not an error.

Deleting a prefix or all keys skips the keys of held locks and of existing networks. Exit code 1 if
only such keys matched.

A prefix is deleted at one revision if it fits into one transaction (100,000 keys or 64 MiB by
default). A larger prefix is deleted in several transactions, in key order. If the command is
interrupted, run it again.

Examples:
  quorate kv delete greeting
  quorate kv delete --prefix config/
  quorate kv del config/ --prefix
  quorate kv delete --all";

/// Runs a transaction.
#[derive(Debug, Args)]
#[command(after_help = TXN_EXAMPLES)]
pub(crate) struct KvTxn {
    /// Lines of the transaction; without any, or with `-`, they are read from standard input
    #[arg(value_name = "LINE", conflicts_with = "file")]
    pub(crate) lines: Vec<String>,
    /// Read the lines from a file
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Give this TTL to every key that the transaction puts, so that the key is deleted after this
    /// time
    #[arg(long, value_name = "DURATION", value_parser = values::ttl)]
    pub(crate) ttl: Option<Duration>,
}

const TXN_EXAMPLES: &str = r#"If every `if` line is true, the `then` lines run, otherwise the `else` lines. All changes get
the same revision.

  if exists KEY            then put KEY VALUE         else put KEY VALUE
  if absent KEY            then get KEY               else get KEY
  if value KEY = VALUE     then delete KEY            else delete KEY
  if modified KEY = REV    (REV: the revision that last changed KEY)

  require partition ID token TOKEN     fail unless the partition is owned with this fencing token
  require partition ID epoch EPOCH     the same, with the epoch
  require session ID                   fail unless the session is alive

To address all keys that begin with KEY, write `prefix KEY` instead of KEY. This does not work with
`put`. Put text with spaces in double quotes; within them, \" \\ \n \t and \xHH are escapes. Empty
lines and lines that begin with # are ignored.

Exit code 1, and nothing is changed, if a `require` line fails, or if an `if` line is false and
there is no `else` line.

Examples:
  quorate kv txn 'if absent lock' 'then put lock "held by me"' 'else get lock'
  quorate kv txn 'if value mode = slow' 'then put mode fast' 'then delete prefix cache/'
  quorate kv txn 'require partition carts/0 token 17' 'then put offset/0 1700'
  quorate kv txn --file swap.txn"#;
