//! Arguments of `shards`.

use std::time::Duration;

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
        /// Number of shards, at most 4096. Choose at least ten times the largest number of workers
        #[arg(value_name = "COUNT")]
        count: u32,
        #[command(flatten)]
        options: SetOptions,
    },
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
    /// Grow a running set to a multiple of its count; this cannot be undone
    #[command(after_help = RESIZE_EXAMPLES)]
    Resize {
        /// Name of the set
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        /// New number of shards: a multiple of the present one, at most 4096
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
Shard 7 of the set carts is the partition carts/7. Each shard is granted to one of the set's workers.
It is safe to run this again, also after a resize has multiplied the count. It fails if the set exists
with an unrelated count, or with other values of the options that are given.

Examples:
  quorate shards create carts 64
  quorate shards create carts 64 --restart-grace 30s";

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
