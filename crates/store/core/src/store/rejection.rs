//! Rejections of commands. A rejection is a deterministic outcome: replaying the log reproduces it,
//! and it is returned to the caller. A rejected command changes nothing.
//!
//! Invariant: members of different releases produce identical rejection texts in apply. Cached
//! replies contain those texts and are part of the state hash, so changing one needs a feature
//! level, like any rule of apply.

use serde::{Deserialize, Serialize};

/// A rejected command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Rejection {
    /// The kind of rejection.
    pub reason: Reason,
    /// The field of the request that broke a rule, as a path: `success[2].put.value`. May be empty.
    pub field: String,
    /// The rule that it broke: `at most 1048576 bytes`. May be empty.
    pub rule: String,
    /// The full human-readable message.
    pub message: String,
}

impl Rejection {
    /// Creates the rejection for a field that violates a rule.
    #[must_use]
    pub fn invalid(field: impl Into<String>, rule: impl Into<String>) -> Self {
        let (field, rule) = (field.into(), rule.into());
        let message = format!("{field}: {rule}");
        Self { reason: Reason::InvalidField, field, rule, message }
    }

    /// Creates the rejection for an exceeded limit: `field` has `actual`, and the setting `limit`
    /// allows `max`.
    #[must_use]
    pub fn limit(field: impl Into<String>, limit: &str, actual: u64, max: u64) -> Self {
        let field = field.into();
        let rule = format!("{limit} = {max}");
        let message = format!("{field}: {actual} exceeds the limit {rule}");
        Self { reason: Reason::LimitExceeded, field, rule, message }
    }

    /// Makes the field path relative to `path`, for a caller whose request is only that part of the
    /// command: `success[0].put.value` becomes `value` within `success[0].put`.
    #[must_use]
    pub fn seen_from(mut self, path: &str) -> Self {
        if let Some(rest) = self.field.strip_prefix(path).and_then(|rest| rest.strip_prefix('.')) {
            self.message = self.message.replacen(&self.field, rest, 1);
            self.field = rest.to_owned();
        }
        self
    }

    /// Creates a rejection without a field or a rule.
    #[must_use]
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, field: String::new(), rule: String::new(), message: message.into() }
    }
}

named_enums! {
    /// The kinds of rejections. The names are the `reason` in gRPC error details.
    Reason {
        /// A field broke a rule.
        InvalidField = "INVALID_FIELD",
        /// A limit was exceeded.
        LimitExceeded = "LIMIT_EXCEEDED",
        /// The requested object does not exist.
        NotFound = "NOT_FOUND",
        /// The object to be created already exists.
        AlreadyExists = "ALREADY_EXISTS",
        /// The state that the plan was based on has changed.
        StalePlan = "STALE_PLAN",
        /// A rule that spans records would be broken.
        PreconditionFailed = "PRECONDITION_FAILED",
        /// The session has ended.
        SessionExpired = "SESSION_EXPIRED",
        /// The request's sequence number is at or below the one that the session has acknowledged.
        SerialTooOld = "SERIAL_TOO_OLD",
        /// The ownership epoch is not the newest, or the ownership has ended.
        StaleEpoch = "STALE_EPOCH",
        /// A resource has insufficient capacity.
        CapacityExceeded = "CAPACITY_EXCEEDED",
        /// The request needs a higher feature level, which some member may not support.
        LevelTooLow = "LEVEL_TOO_LOW",
        /// The caller lacks a required permission.
        PermissionDenied = "PERMISSION_DENIED",
        /// The store, or a prefix, would grow beyond its quota.
        QuotaExceeded = "QUOTA_EXCEEDED",
    }
}
