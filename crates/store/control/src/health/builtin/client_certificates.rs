//! The alert about certificates of clients and workers that are about to expire, or just have.

use std::time::SystemTime;

use async_trait::async_trait;
use quorate_core::Name;
use quorate_tls::{
    Certificate,
    internal::{ClientCertificates, utc},
};

use super::security::{DAY, severity_of_expiry};
use crate::health::check::{Finding, Findings, HealthCheck, HealthContext, Scope};

/// Maximum number of certificates that the alert names.
const NAMED_MAX: usize = 5;

/// Checks the certificates with which clients connect to this coordinator.
pub(crate) struct CertificateExpiring(pub(crate) ClientCertificates);

#[async_trait]
impl HealthCheck for CertificateExpiring {
    fn name(&self) -> Name {
        Name::new("certificate_expiring").expect("the text is a valid name")
    }

    fn scope(&self) -> Scope {
        Scope::Member
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let now = SystemTime::now();
        let found = expiring(self.0.in_use(now), now);
        Ok(found.map(|found| (context.member().to_string(), found)).into_iter().collect())
    }
}

/// Returns one finding for all of `certificates` that expire soon. Its value is the number of days left for the first.
fn expiring(mut certificates: Vec<Certificate>, now: SystemTime) -> Option<Finding> {
    let left = |it: &Certificate| it.valid_until.duration_since(now).unwrap_or_default();
    let severity = |it: &Certificate| {
        let lifetime = it.valid_until.duration_since(it.valid_from).unwrap_or_default();
        severity_of_expiry(left(it), lifetime)
    };
    certificates.retain(|certificate| severity(certificate).is_some());
    certificates.sort_by_key(|certificate| certificate.valid_until);
    let worst = certificates.iter().filter_map(severity).max()?;

    let mut named = Vec::new();
    for certificate in certificates.iter().take(NAMED_MAX) {
        let holder = certificate.holder().unwrap_or_default();
        named.push(format!("{holder:?} at {}", utc(certificate.valid_until)));
    }
    if certificates.len() > NAMED_MAX {
        named.push(format!("and {} more", certificates.len() - NAMED_MAX));
    }

    let message = format!(
        "certificates of clients or workers expire: {}. Renew them (`quorate certificate renew`, or your CA)",
        named.join(", ")
    );
    let value = left(&certificates[0]).as_secs() / DAY.as_secs();
    Some(Finding { value, ..Finding::new(worst, message) })
}
