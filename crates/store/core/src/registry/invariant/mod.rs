//! Checks of the registry's invariants. They share no code with `apply`, so that they catch its bugs.

pub(crate) mod partitions;
pub(crate) mod standbys;
