//! Roles, accounts and tokens.

use quorate_core::{Account, AccountName, Attribution, Name, Origin, Permission, Role, Token};

use super::{ConvertError, each, name};
use crate::v1;

impl From<&Role> for v1::Role {
    fn from(role: &Role) -> Self {
        Self { permissions: role.permissions.iter().map(ToString::to_string).collect() }
    }
}

impl TryFrom<v1::Role> for Role {
    type Error = ConvertError;

    fn try_from(role: v1::Role) -> Result<Self, ConvertError> {
        let permission = |text: String| {
            text.parse::<Permission>().map_err(|error| ConvertError::new("", error.to_string()))
        };
        let permissions = each(role.permissions, "permissions", permission)?;
        Ok(Self { permissions: permissions.into_iter().collect() })
    }
}

impl From<&Token> for v1::Token {
    fn from(token: &Token) -> Self {
        Self { sha256: token.sha256.to_vec().into(), ends_ms: token.ends_ms }
    }
}

impl TryFrom<v1::Token> for Token {
    type Error = ConvertError;

    fn try_from(token: v1::Token) -> Result<Self, ConvertError> {
        let sha256 = token.sha256.as_ref().try_into();
        let sha256 = sha256.map_err(|_| ConvertError::new("sha256", "must have 32 bytes"))?;
        Ok(Self { sha256, ends_ms: token.ends_ms })
    }
}

impl From<&Account> for v1::Account {
    fn from(account: &Account) -> Self {
        let tokens = account.tokens.iter().map(|(id, token)| (id.to_string(), token.into()));
        Self {
            roles: account.roles.iter().map(ToString::to_string).collect(),
            tokens: tokens.collect(),
        }
    }
}

impl TryFrom<v1::Account> for Account {
    type Error = ConvertError;

    fn try_from(account: v1::Account) -> Result<Self, ConvertError> {
        let roles = roles(account.roles)?;
        let token = |(id, token): (String, v1::Token)| {
            let within = |error: ConvertError| error.within("tokens");
            let id = name(&id, "").map_err(within)?;
            Ok::<_, ConvertError>((id, Token::try_from(token).map_err(within)?))
        };
        let tokens = account.tokens.into_iter().map(token).collect::<Result<_, _>>()?;
        Ok(Self { roles: roles.into_iter().collect(), tokens })
    }
}

/// Parses the names of an account's roles.
///
/// # Errors
/// [`ConvertError`] if a name is invalid.
pub fn roles(names: Vec<String>) -> Result<Vec<Name>, ConvertError> {
    each(names, "roles", |text| name(&text, ""))
}

/// Parses an account name.
///
/// # Errors
/// [`ConvertError`] if `text` is not a valid account name.
pub fn account_name(text: &str, field: &str) -> Result<AccountName, ConvertError> {
    AccountName::new(text).map_err(|error| ConvertError::new(field, error.to_string()))
}

/// Combines `account`, which may be empty, and `label` into the form that
/// [`quorate_core::access::account_and_label`] splits.
#[must_use]
pub fn attributed_label(account: &str, label: String) -> String {
    match attribution(account) {
        Some(who) => Origin::new(&label, "").by(&who).label.to_string(),
        None => label,
    }
}

/// Returns the attribution for `account`, or `None` if it is empty or not a valid name.
pub(crate) fn attribution(account: &str) -> Option<Attribution> {
    let account = AccountName::new(account).ok()?;
    Some(Attribution { account, is_limited: true })
}
