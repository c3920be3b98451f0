//! Consensus: how the coordinators agree on one log of commands.
//!
//! openraft implements Raft itself: elections with pre-vote, log replication, commitment, snapshot
//! installation and joint consensus. `storage` gives it a log and a state machine. This module adds
//! the peer protocol, batching, forwarding, reads, failure detection and membership policy.
//! Timeouts affect only availability here: no write or linearizable read relies on a clock for its
//! safety.
//!
//! # Writes
//!
//! ```text
//! follower:  caller --► lanes --► link to the leader (forward)
//!                                   |
//!                         +---------+
//!                         ▼
//! leader:    caller --► lanes --► batch = one log entry --► openraft --► followers' logs
//!               ▲                                              |
//!               |                                              ▼
//!               +-- one outcome per command ◄-- apply ◄-- durable on a quorum
//! ```
//!
//! Any coordinator accepts a command and queues it in one of three bounded lanes: control, light or
//! heavy (`lanes`). A follower forwards batches to the leader, which never forwards them again. The
//! leader turns each batch into one log entry (`proposer`). This is group commit: an entry costs
//! every member an fsync, so commands that a busy coordinator receives together share one. Each
//! lane has at most 16 entries in flight.
//!
//! The caller gets its outcome once the entry is durable on a quorum and applied on the leader.
//! Every later leader is elected by a quorum that overlaps that one, so it has the entry. A failed
//! write reports `NotApplied` only if it never reached a log, and only then does `Store`
//! retry it. Otherwise it reports `Unknown`, because a later leader may still commit the entry.
//!
//! # Linearizable reads
//!
//! A leader may have been deposed without knowing it, so its state alone proves nothing. Reads use
//! a read index instead (`reads`). The leader takes a log position in its own term that covers all
//! committed entries, and confirms its leadership with a round of empty appends (`probes`). The reader, on any
//! member, waits until that position is applied locally. Reads that wait together share one round, and rounds overlap.
//!
//! Only responses to requests *sent after the round began* count. They show that a quorum still
//! followed this leader after the read arrived, so no newer leader had committed before the read.
//! openraft compares clock readings, which can be equal, so `acknowledgements` keeps its own
//! record of the order. Session keep-alives are confirmed in the same way.
//!
//! # Changing the leader
//!
//! Voters that hear a leader reject other candidates. That keeps a partitioned member from
//! disrupting the cluster, but it also protects a useless leader. Three mechanisms replace one:
//!
//! - **Failover** (`succession`). A voter probes its leader when heartbeats stop or the replication
//!   stream ends. If the probe fails, it campaigns without waiting for the election timeout.
//! - **Stepping down** (`step_down`). A leader resigns if no quorum acknowledges its heartbeats. It
//!   also does if no quorum receives its entries, or if its disk stalls or is much slower than a
//!   quorum's, provided that the others' disks allow an election (`electorate`). It stops
//!   confirming reads, then votes for nobody in the next term, which makes it a follower and only
//!   uses up its own vote in that term.
//! - **Takeover** (`takeover`). In a partial partition, a voter that can serve all those that the
//!   leader serves, and more, requests a transfer (`transfer`), which first lets it catch up.
//!
//! All three only decide *when* an election happens. The winner still needs a quorum of votes and
//! an up-to-date log, and no read relies on a leader lease, so a false alarm costs only time.
//!
//! # Changing the members
//!
//! A new member joins as a learner, without a vote, and can be promoted once it has caught up.
//! Voters change by joint consensus: a first entry requires majorities of both the old and the new
//! set, and a second drops the old set, so the two can never decide independently. The leader makes
//! one change at a time (`membership`). Each step starts from a linearizable read, and a change of
//! Raft's membership applies only if that membership is still current. The next step follows from
//! committed state alone, so any later leader can finish an interrupted change.
//!
//! Raft also assumes that a member never forgets a vote or an acknowledged entry. So an id belongs
//! to one data directory and is never reused. A restarted member first asks a majority how far it
//! had acknowledged the log (`readmission`), and stops if it holds less (`confirmed`).
//!
//! Within this crate, openraft's types belong in this module and the startup code, though
//! `store` and `session` also use the Raft handle. `docs/internals/consensus.md` lists the openraft
//! faults that this module guards against.
//!
//! # Modules
//!
//! Each module uses only those before it. A test in `tests/tests/repository/layout` enforces the order.
//!
//! | modules | layer |
//! | --- | --- |
//! | `raft_config`, `roles`, `failures`, `ticker`, `wire`, `peer_errors` | openraft's setup and encodings |
//! | `responses`, `acknowledgements`, `confirmed`, `tally`, `contact` | who has responded, and to what |
//! | `deliveries`, `progress`, `pace`, `commit_delay`, `append_guard`, `install`, `network` | replication |
//! | `heartbeat`, `stall`, `retention`, `compaction` | heartbeats and the size of the log |
//! | `level_gate`, `lanes`, `queue`, `forward`, `proposer`, `forwarded`, `rounds`, `probes`, `reads`, `key_expiry` | writes and reads |
//! | `transfer`, `membership`, `mesh`, `clock_keeper`, `removal`, `notices` | members, their connections, and the leader's clock |
//! | `electorate`, `step_down`, `succession`, `reachability`, `black_hole`, `takeover` | replacing a leader |
//! | `readiness` | reporting stalled replication |
//! | `peer`, `readmission` | the peer service, and when it may start |

pub(crate) mod acknowledgements;
mod append_guard;
pub(crate) mod black_hole;
pub(crate) mod clock_keeper;
pub(crate) mod commit_delay;
pub(crate) mod compaction;
pub(crate) mod confirmed;
pub(crate) mod contact;
pub(crate) mod deliveries;
pub(crate) mod electorate;
mod failures;
pub(crate) mod forward;
mod forwarded;
pub(crate) mod heartbeat;
mod install;
pub(crate) mod key_expiry;
mod lanes;
pub(crate) mod level_gate;
pub mod membership;
pub(crate) mod mesh;
pub(crate) mod network;
mod notices;
mod pace;
pub(crate) mod peer;
pub(crate) mod peer_errors;
mod probes;
mod progress;
pub(crate) mod proposer;
mod queue;
mod raft_config;
pub(crate) mod reachability;
pub(crate) mod readiness;
pub(crate) mod readmission;
pub(crate) mod reads;
pub(crate) mod removal;
pub(crate) mod responses;
mod retention;
pub(crate) mod roles;
mod rounds;
pub(crate) mod stall;
pub(crate) mod step_down;
pub(crate) mod succession;
pub(crate) mod takeover;
mod tally;
pub(crate) mod ticker;
pub(crate) mod transfer;
mod wire;

pub(crate) use failures::watch_failures;
pub(crate) use raft_config::raft_config;
pub(crate) use roles::Raft;

use quorate_core::{MemberId, Term};

/// Returns the term in which this coordinator leads, according to openraft's metrics.
pub(crate) fn leading_term(raft: &Raft) -> Option<Term> {
    use openraft::async_runtime::watch::WatchReceiver;

    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics.state.is_leader().then_some(Term(metrics.current_term))
}

/// Returns the index of the last entry that is durable on this member.
fn durable_index(raft: &Raft) -> Option<u64> {
    Some(raft.watch_log_progress().get()?.last_log_id?.index)
}

/// Waits until every entry now in this leader's log is durable locally, or its vote has changed.
///
/// Followers can commit without it. A leader that did not wait for its disk after large entries would fill the log's
/// queue, which blocks openraft and its heartbeats.
pub(crate) async fn own_log_durable(raft: &Raft) {
    use openraft::async_runtime::watch::WatchReceiver;

    let metrics = raft.metrics();
    let (vote, last) = {
        let metrics = metrics.borrow_watched();
        (metrics.state.is_leader().then_some(metrics.vote), metrics.last_log_index)
    };
    let mut progress = raft.watch_log_progress();
    let durable = progress.wait_until(|flushed| {
        flushed.as_ref().is_none_or(|flushed| {
            Some(flushed.vote) != vote || flushed.last_log_id.map(|id| id.index) >= last
        })
    });
    // An error means that consensus has ended.
    drop(durable.await);
}

/// Returns the leader known to openraft, and its peer address.
pub(crate) fn leader_of(raft: &Raft) -> Option<(MemberId, String)> {
    use openraft::async_runtime::watch::WatchReceiver;

    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader?;
    let address = metrics.membership_config.membership().get_node(&leader)?;
    Some((MemberId(leader), address.peer.clone()))
}

/// Waits for a call to `leader`. Returns `None` once that is no longer the known leader: it may be frozen, and its
/// successor serves long before the call times out.
pub(crate) async fn while_leader<T>(
    raft: &Raft,
    leader: MemberId,
    call: impl Future<Output = T>,
) -> Option<T> {
    let deposed = async {
        let mut roles = raft.roles();
        while roles.next().await && leader_of(raft).is_some_and(|(id, _)| id == leader) {}
    };
    tokio::select! {
        biased;
        response = call => Some(response),
        () = deposed => None,
    }
}
