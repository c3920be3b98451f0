//! What change streams and past reads ask of a state, at a cost that does not grow with unrelated
//! changes.
//!
//! - `topic`: what a subscriber follows, and which changes of an event concern it
//! - `selection`: where the records of a filter are, with those that match through their `family`
//! - `projection`: the records and changes that a subscriber gets, as far as its `viewer` may see them
//! - `rows`: the same for the rows of views
//! - `past`: records as of an earlier revision
//! - `deletions`: the proof that a subscriber missed nothing in compacted history
//!
//! Must not know how subscribers are woken, or how their messages are encoded.

mod deletions;
mod family;
mod past;
mod projection;
mod rows;
mod selection;
#[cfg(test)]
mod tests;
mod topic;
mod viewer;

pub use self::{
    deletions::{Deletions, missed_nothing},
    projection::Projection,
    rows::Rows,
    selection::Selection,
    topic::{Candidates, Topic, for_each_subject_hash, subject_hash},
};
pub(crate) use self::{
    deletions::{intervals_of, overlaps},
    past::records_at,
    topic::EventIndex,
    viewer::Viewer,
};
