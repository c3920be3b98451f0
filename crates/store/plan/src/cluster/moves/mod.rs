//! Carries planned moves out safely: their order, their next steps, and the gate that limits how
//! many partitions are unserved at a time.

pub(crate) mod gate;
pub(crate) mod lag;
mod new_needs;
pub(crate) mod operations;
pub(crate) mod order;
