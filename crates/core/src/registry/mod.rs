//! The partition registry.

pub(crate) mod apply;
pub mod component;
pub mod constraint;
pub(crate) mod described;
pub(crate) mod invariant;
pub(crate) mod labels;
pub mod network;
pub mod plan;
pub(crate) mod policy;
pub(crate) mod standbys;
pub(crate) mod status;
pub(crate) mod unsettled;
