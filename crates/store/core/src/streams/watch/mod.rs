//! What change streams and past reads ask of a state, at a cost that does not grow with unrelated
//! changes.
//!
//! - `topic`: what a subscriber follows, and which changes of an event concern it
//! - `subject`, `changed_rows`: whom a stored change or a changed row is about. `event_index` keeps that for all readers
//! - `selection`: where the records of a filter are, with those that match through their `family`
//! - `projection`: the records and changes that a subscriber gets, as far as its `viewer` may see them
//! - `rows`: the same for the rows of views. `set_paths` finds those between sets, which have no record each
//! - `past`: records as of an earlier revision
//! - `deletions`: the proof that a subscriber missed nothing in compacted history
//!
//! Must not know how subscribers are woken, or how their messages are encoded.

mod changed_rows;
mod deletions;
mod event_index;
mod family;
mod past;
mod projection;
mod rows;
mod selection;
mod set_paths;
mod subject;
#[cfg(test)]
mod tests;
mod topic;
mod viewer;

pub use self::{
    deletions::{Deletions, missed_nothing},
    projection::Projection,
    rows::Rows,
    selection::Selection,
    subject::{Facet, Subject},
    topic::{Candidates, Topic},
};
pub(crate) use self::{
    deletions::{intervals_of, overlaps},
    event_index::EventIndex,
    family::holder,
    past::records_at,
    viewer::Viewer,
};
