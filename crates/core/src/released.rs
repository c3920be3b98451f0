//! The released paths of the modules that lie in a subject's folder. The folders are not public, so
//! a file can move between them without breaking a program.

pub use crate::{
    allocations::{pool, requirement},
    base::{amount, codec, duration, id, key, label, level, name, resources, text_file},
    cluster::{alert, restore, setting},
    connections::connection,
    dataflow::definition,
    registry::{component, constraint, network, plan},
    store::{
        apply, checkpoint, command, history, invariant, kind, mutation, record, rejection, reply,
        state,
    },
    streams::{event, filter, notice, view},
};
