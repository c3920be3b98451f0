//! Who made a change, beside what it calls itself.
//!
//! Stored types keep their shape, so the account stands in front of the label, in one text with it. No label that a
//! caller chooses has the characters between the two.

use std::sync::Arc;

use super::AccountName;
use crate::{command::Origin, etcd::LEASE_MARK, record::Session, text};

/// Between an account and the label, when the account may do what its roles allow.
const LIMITED: char = '\u{1f}';
/// The same, when whoever let the caller in allowed everything.
const UNLIMITED: char = '\u{1e}';

/// The account that made a change or opened a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attribution {
    /// Its name.
    pub account: AccountName,
    /// Whether it may do only what its roles allow.
    pub is_limited: bool,
}

impl Attribution {
    /// Puts it in front of a label.
    fn with_label(&self, label: &str) -> Arc<str> {
        let end = if self.is_limited { LIMITED } else { UNLIMITED };
        text::shared(&format!("{}{end}{label}", self.account))
    }

    /// Takes a text apart: who, if it says that, and the label.
    fn split(text: &str) -> (Option<Self>, &str) {
        let (who, label) = parts(text);
        let who = who.and_then(|(account, is_limited)| {
            Some(Self { account: AccountName::parse(account)?, is_limited })
        });
        (who, label)
    }
}

/// The account in a text with whether its roles limit it, if there is one, and the label.
fn parts(text: &str) -> (Option<(&str, bool)>, &str) {
    match text.find([LIMITED, UNLIMITED]) {
        Some(at) => (Some((&text[..at], text[at..].starts_with(LIMITED))), &text[at + 1..]),
        None => (None, text),
    }
}

/// Takes the label of a session or a change apart: the account in front, if there is one, and what its client calls
/// itself.
#[must_use]
pub fn account_and_label(text: &str) -> (Option<&str>, &str) {
    let (who, label) = parts(text);
    (who.map(|(account, _)| account), label.strip_suffix(LEASE_MARK).unwrap_or(label))
}

impl Origin {
    /// The same, by an account.
    #[must_use]
    pub fn by(&self, who: &Attribution) -> Self {
        Self { label: who.with_label(self.own_label()), reason: self.reason.clone() }
    }

    /// The account that made the change. None: it is not known.
    #[must_use]
    pub fn attribution(&self) -> Option<Attribution> {
        Attribution::split(&self.label).0
    }

    /// Its name alone.
    #[must_use]
    pub fn account(&self) -> Option<&str> {
        account_and_label(&self.label).0
    }

    /// What the client calls itself, without its account.
    #[must_use]
    pub fn own_label(&self) -> &str {
        account_and_label(&self.label).1
    }
}

impl Session {
    /// The account that opened it. None: it is not known.
    #[must_use]
    pub fn attribution(&self) -> Option<Attribution> {
        Attribution::split(&self.label).0
    }

    /// Its name alone.
    #[must_use]
    pub fn account(&self) -> Option<&str> {
        account_and_label(&self.label).0
    }

    /// What its holder calls itself, without its account.
    #[must_use]
    pub fn own_label(&self) -> &str {
        account_and_label(&self.label).1
    }

    /// The same, opened by an account.
    #[must_use]
    pub fn by(&self, who: &Attribution) -> Self {
        Self { label: who.with_label(self.own_label()), ..self.clone() }
    }
}
