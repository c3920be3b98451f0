//! Arguments of `shards`.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use quorate_core::{Name, ShardSetOptions};

use super::{Follow, values};
use crate::failure::Failure;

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
    /// Add shards to a named set, or change the resources and labels that individual shards need
    #[command(after_help = ADD_EXAMPLES)]
    Add {
        #[command(flatten)]
        shards: ShardNames,
        #[command(flatten)]
        needs: ShardNeeds,
        /// Remove the individual needs and required labels of shards that already exist, so that
        /// the set's needs and labels apply to them
        #[arg(long)]
        reset_needs: bool,
        /// Accept a name that looks like a partition id, because it begins with the set's name and
        /// a slash
        #[arg(long)]
        verbatim: bool,
    },
    /// Remove shards from a named set; their owners save and release them
    #[command(after_help = REMOVE_EXAMPLES)]
    Remove(ShardNames),
    /// Add and remove shards so that a named set has exactly the shards in a list
    #[command(after_help = SYNC_EXAMPLES)]
    Sync(ShardsSync),
    /// List the shard sets, with their workers and the states of their shards
    #[command(after_help = LIST_EXAMPLES)]
    List,
    /// Show a set's options and needs, and each shard's owner, fencing token, resource units and
    /// load. For a shard that waits, show what it waits for
    #[command(after_help = SHOW_EXAMPLES, visible_alias = "get")]
    Show {
        /// Name of the set
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        #[command(flatten)]
        follow: Follow,
    },
    /// Change the options or needs of a set
    #[command(after_help = SET_EXAMPLES, visible_alias = "update")]
    Set {
        /// Name of the set
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        #[command(flatten)]
        options: SetOptions,
        /// Stop using the set's pool; the set's workers must then provide all resources that the
        /// shards need
        #[arg(long, conflicts_with_all = ["pool", "tenant"])]
        no_pool: bool,
    },
    /// Declare that the shards of one set send to those of another
    #[command(after_help = CONNECT_EXAMPLES)]
    Connect(ShardEnds),
    /// Remove a connection that `shards connect` has declared
    #[command(after_help = DISCONNECT_EXAMPLES)]
    Disconnect(ShardEnds),
    /// Grow a running hashed set to a multiple of its number of shards; this cannot be undone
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
        /// Delete the set even if workers serve it. The workers lose any state that they have not
        /// saved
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
    /// Accept a list that is empty, or that removes more than half of the set's shards
    #[arg(long)]
    pub(crate) force: bool,
    /// Take each line exactly as it is, with any spaces, quotes, commas and invisible characters
    #[arg(long)]
    pub(crate) verbatim: bool,
}

/// The ends of a connection between sets.
#[derive(Debug, Args)]
pub(crate) struct ShardEnds {
    /// The sender: a set such as ingest, or one shard such as ingest/acme
    #[arg(value_name = "FROM", value_parser = values::set_or_shard)]
    pub(crate) from: String,
    /// The receiver: a set or one shard
    #[arg(value_name = "TO", value_parser = values::set_or_shard)]
    pub(crate) to: String,
}

/// What each shard needs.
#[derive(Debug, Args)]
pub(crate) struct ShardNeeds {
    /// Resources that each shard needs, such as licence=1 or memory=2GiB. An amount of 0 removes
    /// the need for that resource
    #[arg(long, value_name = "RESOURCE=AMOUNT,...", value_delimiter = ',', value_parser = values::amount)]
    needs: Vec<(Name, u64)>,
    /// Labels that a shard's worker must have, such as disk=ssd. An empty value, as in disk=,
    /// removes the requirement
    #[arg(long, value_name = "NAME=VALUE,...", value_delimiter = ',', value_parser = values::label)]
    requires: Vec<(String, String)>,
}

/// The needs and the ownership options of a set.
#[derive(Debug, Args)]
pub(crate) struct SetOptions {
    #[command(flatten)]
    pub(crate) needs: ShardNeeds,
    /// Pool from which the shards get their resources. If a shard needs a resource that the pool
    /// does not have, the shard's worker must provide it
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) pool: Option<Name>,
    /// Tenant to which the shards' allocations are charged; required if the pool has tenants
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) tenant: Option<Name>,
    /// When a worker stops or dies, its shards wait this long for it to return, and nobody serves
    /// them meanwhile. 0 turns the wait off
    #[arg(long, value_name = "DURATION", value_parser = values::wait)]
    restart_grace: Option<Duration>,
    /// Let a planned move wait this long for the next owner to prepare. 0 turns the wait off
    #[arg(long, value_name = "DURATION", value_parser = values::wait)]
    warm_up: Option<Duration>,
    /// Evict a worker that takes longer than this to release a shard. With 0, there is no deadline
    #[arg(long, value_name = "DURATION", value_parser = values::wait)]
    release_deadline: Option<Duration>,
    /// Number of standbys for each shard, at most 4. A standby is another worker that keeps itself
    /// ready to take over the shard
    #[arg(long, value_name = "N")]
    standbys: Option<u32>,
}

impl ShardNeeds {
    /// Returns the amounts, by resource.
    pub(crate) fn amounts(&self) -> Result<BTreeMap<String, u64>, Failure> {
        values::distinct("--needs", &self.needs)
    }

    /// Returns the required labels.
    pub(crate) fn labels(&self) -> Result<BTreeMap<String, String>, Failure> {
        values::distinct("--requires", &self.requires)
    }
}

impl SetOptions {
    /// Returns the options that say how shards change owners.
    pub(crate) fn ownership(&self) -> ShardSetOptions {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let mut options = ShardSetOptions::default();
        options.restart_grace_ms = self.restart_grace.map(millis);
        options.warm_up_ms = self.warm_up.map(millis);
        options.release_deadline_ms = self.release_deadline.map(millis);
        options.standbys = self.standbys;
        options
    }

    /// Returns whether nothing is given.
    pub(crate) fn is_empty(&self) -> bool {
        self.ownership() == ShardSetOptions::default()
            && self.needs.needs.is_empty()
            && self.needs.requires.is_empty()
            && self.pool.is_none()
            && self.tenant.is_none()
    }
}

const CREATE_EXAMPLES: &str = "\
A set with a COUNT is hashed: each key belongs to one of its numbered shards. Shard 7 of the set carts
is the partition carts/7. A named set has a shard for each name that you add, such as ingest/acme.
Each shard is granted to one of the set's workers, together with the resources that it needs.

It is safe to run this again, even after a resize has multiplied the number of shards. The command
fails if the set exists with a number of shards that is unrelated to COUNT, or if an option that you
give has a different value in the existing set.

Examples:
  quorate shards create carts 64
  quorate shards create carts 64 --restart-grace 30s
  quorate shards create ingest --named
  quorate shards create render --named --pool licences --needs licence=1,gpu=1 --requires disk=ssd";

const ADD_EXAMPLES: &str = "\
A name is any text of up to 255 bytes without control characters. Names that the set already has are
skipped, so it is safe to run this again. If a name is invalid, nothing is added.

--needs and --requires override the set's values only for the resources and labels that they name.
If a shard already exists, these options replace its earlier overrides, and its owner is asked to
release the shard if necessary.

Examples:
  quorate shards add ingest acme globex
  quorate shards add ingest initech --needs gpu=1 --requires disk=ssd
  quorate shards add ingest initech --reset-needs
  quorate shards add ingest 'Acme West' eu/initech
  quorate shards add ingest -- -draft";

const REMOVE_EXAMPLES: &str = "\
The command does not wait for the owners to release the shards. The keys that the owners have
written stay in the store, so a shard that you add again finds its state. Names that the set does
not have are skipped, with a warning.

Examples:
  quorate shards remove ingest globex";

const SYNC_EXAMPLES: &str = "\
The list is UTF-8, or UTF-16 with a byte order mark, and has no header. Blank lines, spaces around a
name and repeated names are ignored. Exit code 2, and no change, if a line is not a valid name, or
looks like a mistake: JSON, a table, a comment, a partition id, quotes or invisible characters.

If the program that produces the list fails, the list is often empty or incomplete. So without
--force, the exit code is 1 and nothing changes if the list is empty, or would remove more than half
of the set.

Shards that remain in the set keep their individual needs. If the command is interrupted, run it
again.

Examples:
  quorate shards sync ingest tenants.txt --dry-run
  list-tenants > tenants.txt && quorate shards sync ingest tenants.txt";

const LIST_EXAMPLES: &str = "\
Examples:
  quorate shards list
  quorate shards list --output json";

const SHOW_EXAMPLES: &str = "\
With --watch, only the shards are shown, with their owners and resource units.

Examples:
  quorate shards show carts
  quorate shards show carts --watch";

const SET_EXAMPLES: &str = "\
Options, needs and labels that are not given stay as they are. If a shard's resources no longer
match its needs, its owner is asked to release it. This happens for a few shards at a time. Restarts
of the workers do not undo your changes: the cluster remembers the options that workers last asked
for, and a starting worker changes an option only if it asks for a different value.

Examples:
  quorate shards set carts --restart-grace 30s --release-deadline 2m
  quorate shards set carts --restart-grace 0
  quorate shards set ingest --pool licences --needs licence=2
  quorate shards set ingest --needs licence=0 --no-pool --requires disk=";

const CONNECT_EXAMPLES: &str = "\
Each shard of FROM is connected to each shard of TO, including shards that are added later. Workers
report whether they can reach the owners of the receiving shards, and `quorate connection list`
shows the result. It is safe to run this again.

Examples:
  quorate shards connect ingest totals
  quorate shards connect ingest/acme audit/0";

const DISCONNECT_EXAMPLES: &str = "\
Give the same FROM and TO that you gave to `shards connect`. If two whole sets are connected, you
cannot disconnect just one of their shards.

Examples:
  quorate shards disconnect ingest totals";

const RESIZE_EXAMPLES: &str = "\
Every running worker of the set must have the option `resizable`. Each shard is released once, and
its keys are divided among new shards. The resize goes on if this command is interrupted; run it
again to wait for its end.

Examples:
  quorate shards resize carts 128 --dry-run
  quorate shards resize carts 128";

const DELETE_EXAMPLES: &str = "\
The keys that the set's workers have written stay in the store.

Examples:
  quorate shards delete carts";
