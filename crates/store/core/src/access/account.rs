//! Account names.

use std::{fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Serialize};

/// An account name: the subject that a certificate identifies, such as `alice`, `web@example.org`
/// or a URI. 1 to 253 printable ASCII characters without spaces. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AccountName(Arc<str>);

/// The error for a string that is not a valid account name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("must have {}", AccountName::RULE)]
pub struct InvalidAccountName;

impl AccountName {
    /// The rule for valid names, for error messages.
    pub const RULE: &'static str = "1 to 253 printable ASCII characters, without spaces";
    /// The name of the account whose roles apply to unauthenticated callers.
    pub const ANONYMOUS: &'static str = "anonymous";

    /// Validates `text` as an account name.
    ///
    /// # Errors
    /// Fails if `text` is not a valid account name.
    pub fn new(text: &str) -> Result<Self, InvalidAccountName> {
        let is_valid =
            (1..=253).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic());
        if is_valid { Ok(Self(text.into())) } else { Err(InvalidAccountName) }
    }

    /// Returns the account of unauthenticated callers.
    #[must_use]
    pub fn anonymous() -> Self {
        Self(Self::ANONYMOUS.into())
    }

    /// Returns the name as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Parses the output of [`fmt::Display`].
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Self::new(text).ok()
    }
}

impl fmt::Display for AccountName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for AccountName {
    type Err = InvalidAccountName;

    fn from_str(text: &str) -> Result<Self, InvalidAccountName> {
        Self::new(text)
    }
}

impl TryFrom<String> for AccountName {
    type Error = InvalidAccountName;

    fn try_from(text: String) -> Result<Self, InvalidAccountName> {
        Self::new(&text)
    }
}

impl From<AccountName> for String {
    fn from(name: AccountName) -> Self {
        name.0.as_ref().to_owned()
    }
}
