//! Arguments of `sidecar`.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use quorate_core::{Name, PoolChange, Resources};

use super::{node::Logging, pool, values};

/// Runs a program that owns partitions.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Sidecar {
    /// Name of the shard set, or of a dataflow network
    #[arg(value_name = "SET", value_parser = values::name)]
    pub(crate) network: Name,
    /// Create the set with this number of shards, 1 to 100000, unless it exists
    #[arg(long, value_name = "COUNT")]
    pub(crate) shards: Option<u32>,
    /// Create the set as a named set, unless it exists
    #[arg(long, conflicts_with_all = ["shards", "resizable"])]
    pub(crate) named: bool,
    /// Name of the worker, which a network requires [default in a shard set: its address]
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) name: Option<Name>,
    /// Also send the owners of all partitions, for routing
    #[arg(long)]
    pub(crate) map: bool,
    /// Also send the owners of these other sets, such as those that the program sends to
    #[arg(long, value_name = "SET,...", value_delimiter = ',', value_parser = values::name)]
    pub(crate) map_of: Vec<Name>,
    /// Own nothing, and only send the owners
    #[arg(long, conflicts_with_all = ["name", "capacity", "resources", "labels", "warm_up", "restart_grace", "standbys"])]
    pub(crate) follow: bool,
    /// Capacity, such as shards=100, or for a network cpu=4,memory=8GiB [default: unlimited]
    #[arg(long, value_name = "RESOURCE=AMOUNT,...", value_parser = values::resources)]
    pub(crate) capacity: Option<Resources>,
    /// Resources of the worker that partitions can need, as amounts or lists of units, such as `memory=64GiB,gpu=[0,1]`
    #[arg(long, value_name = "RESOURCE=AMOUNT,...", value_parser = pool::capacity)]
    pub(crate) resources: Option<PoolChange>,
    /// Labels of the worker, such as zone=a
    #[arg(long, value_name = "NAME=VALUE,...", value_delimiter = ',', value_parser = values::label)]
    pub(crate) labels: Vec<(String, String)>,
    /// TTL of the session
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = values::duration)]
    pub(crate) ttl: Duration,
    /// Timeout for the program's `pong` [default: the TTL]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) pong_timeout: Option<Duration>,
    /// Timeout for the program's `started`
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = values::duration)]
    pub(crate) start_timeout: Duration,
    /// Timeout for the program's `released`, and for its exit [default: 10s, but a save may take as long as the program answers
    /// pings]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) handoff_timeout: Option<Duration>,
    /// Timeout for the program's `serving`, after which the partition is given back [default: none]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) load_timeout: Option<Duration>,
    /// For the whole shard set: how long a planned move waits for its target's `ready`
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) warm_up: Option<Duration>,
    /// For the whole shard set: how long shards wait, unserved, for a worker that restarts
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) restart_grace: Option<Duration>,
    /// For the whole shard set: how many other workers follow the owner of each shard, 0 to 4
    #[arg(long, value_name = "COUNT")]
    pub(crate) standbys: Option<u32>,
    /// The program follows a resize: it takes the count from each event's "shards", and names saved state by "lineage"
    #[arg(long)]
    pub(crate) resizable: bool,
    /// Program to run, with its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    pub(crate) command: Vec<OsString>,
    /// What is logged
    #[command(flatten)]
    pub(crate) logging: Logging,
}

impl Sidecar {
    /// Returns the timeout of each step of a handoff. It limits a save only if the user has set it.
    pub(crate) fn step_timeout(&self) -> Duration {
        self.handoff_timeout.unwrap_or(Duration::from_secs(10))
    }
}

const EXAMPLES: &str = r#"The program reads one JSON object per line on standard input, replies on standard output, and logs
to standard error. It must flush each reply. By the "type" of the line:

  start      reply {"type":"started","address":"10.0.0.7:8080"} when you can serve
  ping       reply {"type":"pong"}; has "ready" for your probe, and the session's "deadline_ms"
  prepare    warm up, then reply {"type":"ready","partition":"carts/7"}
             if it has "standby", keep following the "owner", and repeat that field in replies
  cancelled  discard what you prepared
  gained     serve the partition, and fence writes to other systems with its "token"
             if it has "units", such as {"gpu":["0"]}, use only those
  leaving    finish and save, then reply {"type":"released","partition":"carts/7","token":74}
             if it has "deadline_ms", its resources are revoked: you get lost at that time
  lost       stop immediately, then reply as to leaving
  overdue    the save takes too long: reply to its leaving now, with failed
  suspended  stop acting immediately, keep your state, and reply {"type":"suspended"}
  resumed    continue with the partitions that you have not lost
  map        route by these "owners" of the "set" (--map, --map-of, --follow)
  dial       connect to the worker "to" at "address", keep trying, and report it with link
  hang_up    stop dialing the worker "to"
  result     the response to your get or transaction with this "id"
  error      a line of yours was ignored; see "message"

Events about a shard have its number in "shard". In a named set, they have "name" and "lineage"
instead, and a partition that is removed from the set gets leaving.

With "reports":true in started, it replies to each gained with serving or failed. With "links":true,
it gets dial and hang_up. With "keeps_state":true, it gets overdue, suspended and resumed, and keeps
its state through outages of the cluster. It may also send:

  {"type":"serving","partition":"carts/7","token":74}
  {"type":"failed","partition":"carts/7","token":74,"error":"disk full"}
  {"type":"unready","partition":"carts/7","standby":"0.90"}
  {"type":"unready","partition":"carts/7","token":74,"worker":"carts.b"}
  {"type":"load","partition":"carts/7","load":120}
  {"type":"peer","partition":"totals/3","token":81,"up":false,"error":"connection refused"}
  {"type":"link","to":"w2","token":81,"up":false,"error":"connection refused"}
  {"type":"get","id":1,"partition":"carts/7","token":74,"key":"k"}
  {"type":"transaction","id":2,"partition":"carts/7","token":74,"success":[...]}

A program that does not reply in time is killed before its partitions are granted to another, even
if the sidecar hangs or is killed. Ctrl-C and SIGTERM hand the partitions off; a second one kills.

Exit code: 0 after a graceful stop; the program's if it exits; 1 if it had to be killed, if it
lost state that it could not save, or if its set was replaced by one that is divided differently.

Examples:
  quorate sidecar carts --shards 64 --map -- node carts.mjs
  quorate sidecar carts --shards 64 --follow -- node gateway.mjs
  quorate sidecar ingest --named -- node tenants.mjs
  quorate sidecar ingest --resources 'gpu=[0,1]' --labels host=m7 --map-of totals -- ./ingest
  quorate sidecar orders --name w1 --labels zone=a -- ./worker"#;
