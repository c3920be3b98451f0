//! Metrics of this coordinator's TLS certificate.

use std::time::UNIX_EPOCH;

use prometheus::{
    core::{Collector, Desc},
    proto::MetricFamily,
};
use quorate_replica::security::Security;

use super::family::{desc, gauge};

const UNTIL: (&str, &str) = (
    "quorate_certificate_valid_until_seconds",
    "When this coordinator's certificate or one of its CAs expires, in seconds since 1970.",
);

/// Exports the certificate's expiry time, lifetime and reload status.
pub struct CertificateCollector {
    security: Security,
    desc: Desc,
}

impl CertificateCollector {
    /// Creates a collector for the certificates in use.
    pub fn new(security: Security) -> Self {
        Self { security, desc: desc(UNTIL.0, UNTIL.1) }
    }
}

impl Collector for CertificateCollector {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let first = self.security.expiries().into_iter().min_by_key(|it| it.at);
        let until = first.as_ref().map(|it| it.at.duration_since(UNIX_EPOCH));
        let refused = f64::from(u8::from(self.security.refused().is_some()));
        vec![
            gauge(UNTIL.0, UNTIL.1, until.and_then(Result::ok).unwrap_or_default().as_secs_f64()),
            gauge(
                "quorate_certificate_lifetime_seconds",
                "The lifetime that expiry alerts scale with: of the certificate that expires first, and at least this coordinator's.",
                first.map_or(0.0, |it| it.lifetime.as_secs_f64()),
            ),
            gauge(
                "quorate_certificate_refused",
                "1 while the changed certificate files are invalid and ignored.",
                refused,
            ),
        ]
    }
}
