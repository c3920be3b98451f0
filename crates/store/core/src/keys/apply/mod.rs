//! The commands that read and write keys.

mod delete;
pub(crate) mod etcd;
pub(crate) mod expiry;
pub(crate) mod transaction;
pub(crate) mod validate;
