//! Members, settings, alerts and restores.

pub(crate) mod action;
pub mod alert;
pub(crate) mod apply;
pub mod restore;
pub mod setting;
