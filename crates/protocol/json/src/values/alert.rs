//! The JSON form of alerts.

use quorate_core::{Alert, AlertId};
use serde::Serialize;

use crate::time::rfc3339;

/// An active alert, for JSON output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AlertRow {
    /// The health check that raised the alert.
    pub check: String,
    /// The affected object.
    pub subject: String,
    /// The alert's severity.
    pub severity: &'static str,
    /// When the alert was raised, in RFC 3339 format.
    pub since: String,
    /// A description of the problem.
    pub message: String,
    /// The measured value, in the unit of the check.
    pub value: u64,
}

impl AlertRow {
    /// Builds the row of an alert.
    #[must_use]
    pub fn new(id: &AlertId, alert: &Alert) -> Self {
        Self {
            check: id.check.to_string(),
            subject: id.subject.clone(),
            severity: alert.severity.as_str(),
            since: rfc3339(alert.since_ms),
            message: alert.message.clone(),
            value: alert.value,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Severity;

    use super::*;

    #[test]
    fn an_alert_has_exactly_the_fields_of_the_interface() {
        let id = AlertId::parse("partition_unowned/net/0").unwrap();
        let message = "nobody owns it".to_owned();
        let alert = Alert { severity: Severity::Critical, message, since_ms: 0, value: 7 };
        assert_eq!(
            serde_json::to_string(&AlertRow::new(&id, &alert)).unwrap(),
            r#"{"check":"partition_unowned","subject":"net/0","severity":"critical","since":"1970-01-01T00:00:00.000Z","message":"nobody owns it","value":7}"#
        );
    }
}
