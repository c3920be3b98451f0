//! Alerts about this coordinator's connections: invalid certificate files, and an approaching expiry.

use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use quorate_core::{Name, Severity};
use quorate_replica::security::{Expiry, Security};
use quorate_tls::internal::utc;

use crate::health::check::{Finding, Findings, HealthCheck, HealthContext, Scope};

pub(super) const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// An alert is raised in the last 1/N of the lifetime, but no earlier than this before the expiry. Automatic issuers
/// renew earlier. `config/prometheus/alerts.yml` has the same limits.
const THRESHOLDS: [(Severity, u32, Duration); 2] = [
    (Severity::Critical, 20, DAY.saturating_mul(3)),
    (Severity::Warning, 8, DAY.saturating_mul(14)),
];

/// Checks this coordinator's TLS configuration and certificates.
pub(crate) struct ConnectionSecurity(pub(crate) Security);

#[async_trait]
impl HealthCheck for ConnectionSecurity {
    fn name(&self) -> Name {
        Name::new("security").expect("the text is a valid name")
    }

    fn scope(&self) -> Scope {
        Scope::Member
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let warning = |why: String| Finding::new(Severity::Warning, why);
        let ignored = |why| warning(format!("the changed certificate files are ignored: {why}"));
        let (expiries, now) = (self.0.expiries(), SystemTime::now());
        let expiring = expiries.iter().filter_map(|expiry| expiring(expiry, now));
        let found = expiring.chain(self.0.refused().map(ignored));
        let found = found.max_by_key(|it| it.severity);
        Ok(found.map(|found| (context.member().to_string(), found)).into_iter().collect())
    }
}

/// Returns how urgent it is to renew a certificate with this much of its lifetime left. `None`: it is not yet.
pub(super) fn severity_of_expiry(left: Duration, lifetime: Duration) -> Option<Severity> {
    let reached = THRESHOLDS.into_iter().find(|&(_, part, max)| left <= max.min(lifetime / part));
    reached.map(|(severity, ..)| severity)
}

fn expiring(expiry: &Expiry, now: SystemTime) -> Option<Finding> {
    let left = expiry.at.duration_since(now).unwrap_or_default();
    let severity = severity_of_expiry(left, expiry.lifetime)?;
    let (what, remedy) = match &expiry.ca {
        None => {
            ("the certificate".to_owned(), "renew it (`quorate certificate renew`, or your CA)")
        }
        Some(ca) => (
            format!("the CA certificate {ca:?}"),
            "rotate the CA (docs/operations/certificates.md)",
        ),
    };
    let verb = if left.is_zero() { "has expired" } else { "expires" };
    let message = format!("{what} {verb} at {}: {remedy}", utc(expiry.at));
    Some(Finding { value: left.as_secs() / DAY.as_secs(), ..Finding::new(severity, message) })
}

#[test]
fn expiry_alerts_scale_with_the_lifetime() {
    let (now, hour) = (SystemTime::now(), DAY / 24);
    let found = |lifetime, left| expiring(&Expiry { at: now + left, lifetime, ca: None }, now);
    for (lifetime, left, severity) in [
        (DAY * 365, DAY * 15, None),
        (DAY * 365, DAY * 13, Some(Severity::Warning)),
        (DAY * 365, DAY * 2, Some(Severity::Critical)),
        (DAY, hour * 4, None),
        (DAY, hour * 2, Some(Severity::Warning)),
        (DAY, hour, Some(Severity::Critical)),
        (hour, hour / 2, None),
    ] {
        assert_eq!(
            found(lifetime, left).map(|it| it.severity),
            severity,
            "{left:?} of {lifetime:?}"
        );
    }
    assert!(found(DAY, Duration::ZERO).is_some_and(|it| it.message.contains("has expired")));
}
