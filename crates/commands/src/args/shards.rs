//! Arguments of `shards`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use quorate_core::{Name, ShardSetOptions};

use super::{Follow, values};

/// What to do with shard sets.
#[derive(Debug, Subcommand)]
pub(crate) enum ShardsCommand {
    /// Create a shard set, unless it exists
    #[command(after_help = CREATE_EXAMPLES)]
    Create {
        /// Name of the set
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        /// Number of shards, at most 100000. Choose at least ten times the largest number of workers
        #[arg(value_name = "COUNT", required_unless_present = "named")]
        count: Option<u32>,
        /// Create an empty set, whose shards you add and remove by name
        #[arg(long, conflicts_with = "count")]
        named: bool,
        #[command(flatten)]
        options: SetOptions,
    },
    /// Add shards to a named set
    #[command(after_help = ADD_EXAMPLES)]
    Add {
        #[command(flatten)]
        shards: ShardNames,
        /// Accept a name that begins with the set's name and a slash, as an id does
        #[arg(long)]
        verbatim: bool,
    },
    /// Remove shards from a named set; their owners save and release them
    #[command(after_help = REMOVE_EXAMPLES)]
    Remove(ShardNames),
    /// Add and remove shards until a named set equals a list
    #[command(after_help = SYNC_EXAMPLES)]
    Sync(ShardsSync),
    /// List the shard sets, with their workers and the states of their shards
    #[command(after_help = LIST_EXAMPLES)]
    List,
    /// Show a set's options, and the owner and fencing token of each shard
    #[command(after_help = SHOW_EXAMPLES)]
    Show {
        /// Name of the set
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        #[command(flatten)]
        follow: Follow,
    },
    /// Change options of a set
    #[command(after_help = SET_EXAMPLES, mut_group("SetOptions", |group| group.required(true)))]
    Set {
        /// Name of the set
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        #[command(flatten)]
        options: SetOptions,
    },
    /// Grow a running hashed set to a multiple of its count; this cannot be undone
    #[command(after_help = RESIZE_EXAMPLES)]
    Resize {
        /// Name of the set
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        /// New number of shards: a multiple of the present one, at most 100000
        #[arg(value_name = "COUNT")]
        count: u32,
        /// Check the resize and describe it, but change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete a shard set
    #[command(after_help = DELETE_EXAMPLES)]
    Delete {
        /// Name of the set
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        /// Delete it although workers serve it; they lose what they have not saved
        #[arg(long)]
        force: bool,
    },
}

/// Some shards of a named set.
#[derive(Debug, Args)]
pub(crate) struct ShardNames {
    /// Name of the set
    #[arg(value_name = "SET", value_parser = values::name)]
    pub(crate) set: Name,
    /// Names of the shards, without the set's name. Put -- before names that begin with a hyphen
    #[arg(value_name = "NAME", required = true)]
    pub(crate) names: Vec<String>,
}

/// Makes a named set equal to a list.
#[derive(Debug, Args)]
pub(crate) struct ShardsSync {
    /// Name of the set
    #[arg(value_name = "SET", value_parser = values::name)]
    pub(crate) set: Name,
    /// Text file with one name per line, or - for standard input
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// List what would be added and removed, but change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Accept an empty list, and one that removes more than half of the set
    #[arg(long)]
    pub(crate) force: bool,
    /// Take each line exactly as it is, with any spaces, quotes, commas and invisible characters
    #[arg(long)]
    pub(crate) verbatim: bool,
}

/// The ownership options of a set.
#[derive(Debug, Args)]
pub(crate) struct SetOptions {
    /// Keep the shards of a worker that stops or dies for it this long, unserved; 0 turns it off
    #[arg(long, value_name = "DURATION", value_parser = values::wait)]
    restart_grace: Option<Duration>,
    /// Let a planned move wait this long for the next owner to prepare; 0 turns it off
    #[arg(long, value_name = "DURATION", value_parser = values::wait)]
    warm_up: Option<Duration>,
    /// Evict a worker that takes longer than this to release a shard; 0 turns it off
    #[arg(long, value_name = "DURATION", value_parser = values::wait)]
    release_deadline: Option<Duration>,
    /// Number of other workers that follow each shard's owner, at most 4
    #[arg(long, value_name = "N")]
    standbys: Option<u32>,
}

impl From<SetOptions> for ShardSetOptions {
    fn from(given: SetOptions) -> Self {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let mut options = Self::default();
        options.restart_grace_ms = given.restart_grace.map(millis);
        options.warm_up_ms = given.warm_up.map(millis);
        options.release_deadline_ms = given.release_deadline.map(millis);
        options.standbys = given.standbys;
        options
    }
}

const CREATE_EXAMPLES: &str = "\
A set with a COUNT is hashed: each key belongs to one of its numbered shards. Shard 7 of the set carts
is the partition carts/7. A named set has a shard for each name that you add, such as ingest/acme.
Each shard is granted to one of the set's workers.

It is safe to run this again, also after a resize has multiplied the count. It fails if the set exists
with an unrelated count, or with other values of the options that are given.

Examples:
  quorate shards create carts 64
  quorate shards create carts 64 --restart-grace 30s
  quorate shards create ingest --named";

const ADD_EXAMPLES: &str = "\
A name is any text of up to 255 bytes without control characters. Names that the set already has are
skipped, so it is safe to run this again. If a name is invalid, nothing is added.

Examples:
  quorate shards add ingest acme globex
  quorate shards add ingest 'Acme West' eu/initech
  quorate shards add ingest -- -draft";

const REMOVE_EXAMPLES: &str = "\
The command does not wait for the owners. The keys that they have written stay, so a shard that you
add again finds its state. Names that the set does not have are skipped, with a warning.

Examples:
  quorate shards remove ingest globex";

const SYNC_EXAMPLES: &str = "\
The list is UTF-8, or UTF-16 with a byte order mark, and has no header. Blank lines, spaces around a
name and repeated names are ignored. Exit code 2, and no change, if a line is not a valid name, or
looks like a mistake: JSON, a table, a comment, an id, quotes or invisible characters.

An export that fails often leaves an empty or partial list. So without --force, the exit code is 1
and nothing changes if the list is empty, or would remove more than half of the set.

If the command is interrupted, run it again.

Examples:
  quorate shards sync ingest tenants.txt --dry-run
  list-tenants | quorate shards sync ingest -";

const LIST_EXAMPLES: &str = "\
Examples:
  quorate shards list
  quorate shards list --output json";

const SHOW_EXAMPLES: &str = "\
With --watch, only the shards are shown.

Examples:
  quorate shards show carts
  quorate shards show carts --watch";

const SET_EXAMPLES: &str = "\
Options that are not given stay as they are. A worker of the Rust or Python library, or a sidecar,
sets the options that its program names again when it starts.

Examples:
  quorate shards set carts --restart-grace 30s --release-deadline 2m
  quorate shards set carts --restart-grace 0";

const RESIZE_EXAMPLES: &str = "\
Every running worker must be resizable. Each shard is released once, and its keys are divided among
new shards. The resize goes on if this command is interrupted; run it again to wait for its end.

Examples:
  quorate shards resize carts 128 --dry-run
  quorate shards resize carts 128";

const DELETE_EXAMPLES: &str = "\
The keys that the set's workers have written stay.

Examples:
  quorate shards delete carts";
