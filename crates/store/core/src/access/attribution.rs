//! Attribution of changes and sessions to the authenticated account, in addition to the client's
//! own label.
//!
//! The layout of stored types is frozen, so the account is stored as a prefix of the label string.
//! A label chosen by a caller never contains the separator characters.

use std::sync::Arc;

use super::AccountName;
use crate::{
    base::text,
    keys::etcd::LEASE_MARK,
    store::{command::Origin, record::Session},
};

/// The separator between account and label if the account is limited by its roles.
const LIMITED: char = '\u{1f}';
/// The separator if the caller was admitted with full permissions.
const UNLIMITED: char = '\u{1e}';

/// The account that made a change or opened a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attribution {
    /// The account name.
    pub account: AccountName,
    /// Whether the account is limited to the permissions of its roles.
    pub is_limited: bool,
}

impl Attribution {
    /// Returns `label` prefixed with this attribution.
    fn with_label(&self, label: &str) -> Arc<str> {
        let end = if self.is_limited { LIMITED } else { UNLIMITED };
        text::shared(&format!("{}{end}{label}", self.account))
    }

    /// Splits a stored label into its attribution, if any, and the client's own label.
    fn split(text: &str) -> (Option<Self>, &str) {
        let (who, label) = parts(text);
        let who = who.and_then(|(account, is_limited)| {
            Some(Self { account: AccountName::parse(account)?, is_limited })
        });
        (who, label)
    }
}

/// Splits a stored label into the optional `(account, is_limited)` prefix and the rest.
fn parts(text: &str) -> (Option<(&str, bool)>, &str) {
    match text.find([LIMITED, UNLIMITED]) {
        Some(at) => (Some((&text[..at], text[at..].starts_with(LIMITED))), &text[at + 1..]),
        None => (None, text),
    }
}

/// Splits the label of a session or a change into the account prefix, if any, and the client's own
/// label.
#[must_use]
pub fn account_and_label(text: &str) -> (Option<&str>, &str) {
    let (who, label) = parts(text);
    (who.map(|(account, _)| account), label.strip_suffix(LEASE_MARK).unwrap_or(label))
}

impl Origin {
    /// Returns a copy that is attributed to `who`.
    #[must_use]
    pub fn by(&self, who: &Attribution) -> Self {
        Self { label: who.with_label(self.own_label()), reason: self.reason.clone() }
    }

    /// Returns the account that made the change, or `None` if it is unknown.
    #[must_use]
    pub fn attribution(&self) -> Option<Attribution> {
        Attribution::split(&self.label).0
    }

    /// Returns the name of the account that made the change, if known.
    #[must_use]
    pub fn account(&self) -> Option<&str> {
        account_and_label(&self.label).0
    }

    /// Returns the client's own label, without the account prefix.
    #[must_use]
    pub fn own_label(&self) -> &str {
        account_and_label(&self.label).1
    }
}

impl Session {
    /// Returns the account that opened the session, or `None` if it is unknown.
    #[must_use]
    pub fn attribution(&self) -> Option<Attribution> {
        Attribution::split(&self.label).0
    }

    /// Returns the name of the account that opened the session, if known.
    #[must_use]
    pub fn account(&self) -> Option<&str> {
        account_and_label(&self.label).0
    }

    /// Returns the holder's own label, without the account prefix.
    #[must_use]
    pub fn own_label(&self) -> &str {
        account_and_label(&self.label).1
    }

    /// Returns a copy that is attributed to `who`.
    #[must_use]
    pub fn by(&self, who: &Attribution) -> Self {
        Self { label: who.with_label(self.own_label()), ..self.clone() }
    }
}
