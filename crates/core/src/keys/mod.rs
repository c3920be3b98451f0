//! Users' keys and values.

pub(crate) mod apply;
pub(crate) mod etcd;
pub(crate) mod expiry;
pub(crate) mod reserved;
