//! The commands about members, alerts and the clock, and the record of operators' actions.

pub(crate) mod action;
pub(crate) mod alert;
pub(crate) mod clock;
pub(crate) mod member;
