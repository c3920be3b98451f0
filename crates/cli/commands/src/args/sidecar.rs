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
    /// Name of the worker. A worker of a dataflow network must have one [default in a shard set:
    /// the worker's address]
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) name: Option<Name>,
    /// Also tell the program who owns each partition of the set, so that it can route requests
    #[arg(long)]
    pub(crate) map: bool,
    /// Also tell the program who owns the shards of these other sets, such as the sets that it
    /// sends to
    #[arg(long, value_name = "SET,...", value_delimiter = ',', value_parser = values::name)]
    pub(crate) map_of: Vec<Name>,
    /// Own no partitions, and only tell the program who owns each partition
    #[arg(long, conflicts_with_all = ["name", "capacity", "resources", "labels", "warm_up", "restart_grace", "standbys"])]
    pub(crate) follow: bool,
    /// Capacity of the worker, such as shards=100 in a shard set, or cpu=4,memory=8GiB in a network
    /// [default: unlimited]
    #[arg(long, value_name = "RESOURCE=AMOUNT,...", value_parser = values::resources)]
    pub(crate) capacity: Option<Resources>,
    /// Resources that the worker offers to partitions that need them, as amounts or lists of units,
    /// such as `memory=64GiB,gpu=[0,1]`
    #[arg(long, value_name = "RESOURCE=AMOUNT,...", value_parser = pool::capacity)]
    pub(crate) resources: Option<PoolChange>,
    /// Labels of the worker, such as zone=a
    #[arg(long, value_name = "NAME=VALUE,...", value_delimiter = ',', value_parser = values::label)]
    pub(crate) labels: Vec<(String, String)>,
    /// TTL of the session
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = values::duration)]
    pub(crate) ttl: Duration,
    /// How long the program may take to answer a ping with `pong` [default: the TTL]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) pong_timeout: Option<Duration>,
    /// How long the program may take to answer `start` with `started`
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = values::duration)]
    pub(crate) start_timeout: Duration,
    /// How long the program may take to reply `released`, and to exit [default: 10s, but a save may
    /// take as long as the program answers pings]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) handoff_timeout: Option<Duration>,
    /// How long the program may take to load a partition and reply `serving`. After this time, the
    /// sidecar gives the partition back to the cluster [default: none]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) load_timeout: Option<Duration>,
    /// For the whole shard set: how long a planned move waits for the next owner to reply `ready`
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) warm_up: Option<Duration>,
    /// For the whole shard set: how long shards wait, unserved, for a worker that restarts
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) restart_grace: Option<Duration>,
    /// For the whole shard set: how many standby workers keep themselves ready to take over each
    /// shard, 0 to 4
    #[arg(long, value_name = "COUNT")]
    pub(crate) standbys: Option<u32>,
    /// Declare that the program can handle a resize of the set. It must take the number of shards
    /// from the field "shards" of each event, and store each shard's state under the names in the
    /// field "lineage"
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
to standard error. It must flush each reply. The field "type" of each input line says what the
program must do:

  start      reply {"type":"started","address":"10.0.0.7:8080"} when you can serve
  ping       reply {"type":"pong"}; use the line's "ready" for your readiness probe
             its "deadline_ms" is the time until which the session is valid
  prepare    warm up, then reply {"type":"ready","partition":"carts/7"}
             if it has "standby", keep copying the changes of the "owner", and repeat the field
             "standby" in your replies
  cancelled  the move will not happen: discard what you prepared
  gained     serve the partition, and fence writes to other systems with its "token"
             if it has "units", such as {"gpu":["0"]}, use only those
  leaving    finish and save, then reply {"type":"released","partition":"carts/7","token":74}
             if it has "deadline_ms", the partition's resources are revoked, and you get the
             event "lost" at that time
  lost       stop serving the partition immediately, then reply "released", as for "leaving"
  overdue    the save takes too long: reply "failed" to the partition's "leaving" event now
  suspended  stop acting immediately, keep your state, and reply {"type":"suspended"}
  resumed    continue with the partitions that you have not lost
  map        route requests for the "set" to these "owners" (--map, --map-of, --follow)
  dial       connect to the worker "to" at "address", keep trying, and report the result in a
             "link" line
  hang_up    stop dialing the worker "to"
  result     the response to your get or transaction with this "id"
  error      a line of yours was ignored; see "message"

Events about a shard have its number in "shard". In a named set, they have "name" and "lineage"
instead, and you get "leaving" for a partition that is removed from the set.

The program can turn on more features in its "started" reply. With "reports":true, it must reply to
each "gained" with "serving" or "failed". With "links":true, it gets "dial" and "hang_up". With
"keeps_state":true, it gets "overdue", "suspended" and "resumed", and keeps its state through
outages of the cluster. The program may also send these lines:

  {"type":"serving","partition":"carts/7","token":74}
  {"type":"failed","partition":"carts/7","token":74,"error":"disk full"}
  {"type":"unready","partition":"carts/7","standby":"0.90"}
  {"type":"unready","partition":"carts/7","token":74,"worker":"carts.b"}
  {"type":"load","partition":"carts/7","load":120}
  {"type":"peer","partition":"totals/3","token":81,"up":false,"error":"connection refused"}
  {"type":"link","to":"w2","token":81,"up":false,"error":"connection refused"}
  {"type":"get","id":1,"partition":"carts/7","token":74,"key":"k"}
  {"type":"transaction","id":2,"partition":"carts/7","token":74,"success":[...]}

A program that does not reply in time is killed before its partitions are assigned to another
worker, even if the sidecar hangs or is killed. Ctrl-C and SIGTERM hand the partitions off to other
workers. A second such signal kills the program.

The exit code is 0 after a graceful stop. If the program exits by itself, the sidecar exits with the
same code. The exit code is 1 if the program had to be killed, if it lost state that it could not
save, or if its set was created again with another number of shards or as another kind of set.

Examples:
  quorate sidecar carts --shards 64 --map -- node carts.mjs
  quorate sidecar carts --shards 64 --follow -- node gateway.mjs
  quorate sidecar ingest --named -- node tenants.mjs
  quorate sidecar ingest --resources 'gpu=[0,1]' --labels host=m7 --map-of totals -- ./ingest
  quorate sidecar orders --name w1 --labels zone=a -- ./worker"#;
