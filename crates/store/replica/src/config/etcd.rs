//! The configured limits of etcd's API.

use super::Config;

/// The configured limits of etcd's API.
#[derive(Debug, Clone, Copy)]
pub struct EtcdLimits {
    #[cfg_attr(not(feature = "etcd"), expect(dead_code, reason = "only the API reads it"))]
    write_bytes_max: Option<usize>,
}

#[cfg(feature = "etcd")]
impl EtcdLimits {
    /// The largest write, in bytes.
    pub fn write_bytes_max(self) -> usize {
        self.write_bytes_max.unwrap_or(quorate_etcd_api::request::WRITE_BYTES_DEFAULT)
    }

    /// Returns the maximum size of a decoded message. As in etcd, it leaves headroom above the
    /// largest write.
    pub fn message_bytes_max(self) -> usize {
        self.write_bytes_max() + (512 << 10)
    }
}

impl Config {
    /// Returns `None` if etcd's API is disabled.
    #[doc(hidden)]
    #[must_use]
    pub fn etcd_limits(&self) -> Option<EtcdLimits> {
        self.etcd.then_some(EtcdLimits { write_bytes_max: self.limits.etcd_write_bytes_max })
    }
}
