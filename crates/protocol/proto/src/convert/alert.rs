//! Alerts.

use quorate_core::{Alert, Severity};

use super::{ConvertError, Within, decode_enum};
use crate::v1;

impl From<&Alert> for v1::AlertRecord {
    fn from(alert: &Alert) -> Self {
        Self {
            severity: alert.severity.number(),
            message: alert.message.clone(),
            since_ms: alert.since_ms,
            value: alert.value,
        }
    }
}

impl TryFrom<v1::AlertRecord> for Alert {
    type Error = ConvertError;

    fn try_from(alert: v1::AlertRecord) -> Result<Self, ConvertError> {
        let severity = decode_enum(alert.severity, Severity::from_number).within("severity")?;
        let v1::AlertRecord { message, since_ms, value, .. } = alert;
        Ok(Self { severity, message, since_ms, value })
    }
}
