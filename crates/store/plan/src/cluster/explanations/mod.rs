//! Explains placement to operators: why a partition is where it is, why it waits, and what the loss
//! of workers would cost.

pub(crate) mod describe;
pub(crate) mod explain;
mod links;
pub(crate) mod reasons;
pub(crate) mod rejected;
pub(crate) mod risks;
