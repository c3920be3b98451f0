//! What change streams and past reads ask of a state, at a cost that does not grow with unrelated
//! changes.
//!
//! - `topic`: what a subscriber follows, and which changes of an event concern it
//! - `related`: the allocations and connections of a worker's partitions
//! - `past`: records as of an earlier revision
//! - `deletions`: the proof that a subscriber missed nothing in compacted history
//!
//! Must not know how subscribers are woken, or how their messages are encoded.

mod deletions;
mod past;
mod related;
#[cfg(test)]
mod tests;
mod topic;

pub use self::{
    deletions::{Deletions, missed_nothing},
    related::{WorkerFilter, with_links, worker_keys},
    topic::{Candidates, Topic, for_each_subject_hash, subject_hash},
};
pub(crate) use self::{
    deletions::{intervals_of, overlaps},
    past::records_at,
    topic::EventIndex,
};
