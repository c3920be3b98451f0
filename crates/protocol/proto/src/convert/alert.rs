//! Alerts.

use quorate_core::Alert;

use super::fields::fields;
use crate::v1;

fields!(Alert = v1::AlertRecord { severity, message, since_ms, value });
