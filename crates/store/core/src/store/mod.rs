//! The replicated state, its history, and the function that applies commands to it.
//!
//! `State` is an ordered map from keys to records. As in etcd, each record has the revision that
//! created it, the revision that last modified it, and a version. Unlike in etcd, records are
//! typed: a user's entry, a session and a partition are different kinds in the same map. The map
//! holds only current versions, and past ones are found through a bounded history of events.
//! Bookkeeping such as cached replies is stored in internal kinds, which are replicated but take no
//! revision.
//!
//! Suppose that a `Transaction` puts two keys while the state is at revision 7. `apply_request`
//! checks the feature level, looks for a cached reply, and checks permissions. The command then
//! writes both keys to a draft, which is an overlay on the unchanged state. If the draft is within
//! the limits and quotas, it is committed as revision 8, and one event with both changes enters the
//! history. Otherwise the draft is dropped, and the caller gets a `Rejection`.
//!
//! # Invariants
//!
//! - The same commands in the same order give the same state and the same hash on every replica.
//!   Time enters only with a command, as the leader's timestamp.
//! - A rejected command creates no revision and changes no visible record. It still advances the
//!   clock, and its rejection may be cached for retries.
//! - All changes of a command form one event at one revision, with at most one change per key. A
//!   command that changes no visible record does not advance the revision.
//! - Every record has `1 <= created <= modified <= revision`, and the history ends at the revision.
//! - A checkpoint (the Raft snapshot) is loaded only if its hash and the invariants hold.
//!
//! This folder must not know about Raft, disks or wire formats. The rules of each command belong to
//! its subject: `apply` only dispatches to them, as `invariant` does to their checks.
//!
//! `kind` defines each kind of record, `key_map` is the copy-on-write B+ tree that makes a state
//! cheap to clone, and `size` computes the sizes that limits count. `rewind` rebuilds a past state
//! for reading. `mutation` plants deliberate bugs, to show that the tests detect them.

pub mod apply;
pub mod checkpoint;
pub mod command;
pub(crate) mod equal_records;
pub(crate) mod hash;
pub mod history;
pub(crate) mod internal_records;
pub mod invariant;
pub(crate) mod key_map;
pub mod kind;
pub mod mutation;
pub mod record;
pub mod rejection;
pub mod reply;
pub(crate) mod rewind;
pub(crate) mod size;
pub mod state;
pub(crate) mod work;
