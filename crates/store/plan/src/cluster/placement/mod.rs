//! Chooses a worker for a partition that has no owner, and for a standby.

pub(crate) mod fair_share;
pub(crate) mod links;
pub(crate) mod no_fit;
pub(crate) mod place;
pub(crate) mod rank;
pub(crate) mod rules;
pub(crate) mod splits;
pub(crate) mod spread;
pub(crate) mod standby_ledger;
pub(crate) mod standbys;
pub(crate) mod ties;
pub(crate) mod usage;
