//! Arguments of `session`.

use clap::Subcommand;
use quorate_core::SessionId;

use super::{Follow, values};

/// What to do with sessions.
#[derive(Debug, Subcommand)]
pub(crate) enum SessionCommand {
    /// List live sessions and how many records each holds
    #[command(after_help = LIST_EXAMPLES)]
    List(Follow),
    /// Refuse the heartbeats of a session, so that it expires and its locks, partitions and
    /// allocations are freed
    #[command(after_help = EVICT_EXAMPLES)]
    Evict {
        /// Id of the session, as shown by `session list`
        #[arg(value_name = "ID", value_parser = values::session)]
        id: SessionId,
    },
}

const LIST_EXAMPLES: &str = "\
A session ends when its client has not renewed it for its TTL. Then the keys that are bound to the
session are deleted, its worker is marked as down, and its partitions and allocations are released.

Examples:
  quorate session list
  quorate session list --output json
  quorate session list --watch";

const EVICT_EXAMPLES: &str = "\
The session keeps its locks, partitions and allocations until its TTL expires, because its
client may act until then. The client can release them sooner. It can also open a new session,
unless you revoke its access.

Examples:
  quorate session evict 0.17 --reason 'stuck deployment'";
