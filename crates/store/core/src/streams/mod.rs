//! Change streams (watches), and the views and notices that are derived from records.
//!
//! This folder has no commands, and only reads what other subjects write. Each revision is one
//! `Event`, which lists its changes with the records before and after. A `Filter` selects changes
//! by kind and key prefix, or by the network, partition or worker that they concern. A view joins
//! several records into one row: a `Route`, for example, is a partition with its status and its
//! owner's address. A notice describes a change for people, such as the loss of a worker.
//!
//! For example, a worker subscribes with a filter for its own name, and first gets a snapshot of
//! the records at revision 40. When `AssignPartitions` grants it a partition at revision 41, it
//! receives that change. It then loses its connection, and resumes after revision 41 on another
//! coordinator. If the history no longer reaches back that far, the stream continues only if the
//! state can prove that the worker has missed nothing. Otherwise the worker is told that its
//! position was compacted.
//!
//! # Invariants
//!
//! - All changes of a revision are in one event, and all coordinators have the same events.
//! - The same rule selects a snapshot and the changes after it, so applying the changes of a
//!   revision to the snapshot before it gives the snapshot at that revision.
//! - A row is a function of the records at one revision, and is never stored.
//! - A notice depends only on the changes of one revision, so every reader derives the same ones.
//! - Deletions that have left the history are remembered only approximately. So a stream may
//!   needlessly fail to resume, but it never skips a change.
//!
//! This folder must not know how subscribers are woken, or how their messages are encoded and sent.
//!
//! `watch` answers what a subscriber gets from a state, including reads at past revisions. `place`
//! finds the network and partition that a key belongs to, without allocating.

pub mod event;
pub mod filter;
pub mod notice;
pub(crate) mod place;
pub mod view;
pub(crate) mod watch;
