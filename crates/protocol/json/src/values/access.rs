//! The JSON form of roles and accounts. Token secrets are never included.

use quorate_core::{Account, AccountName, Name, Role, Token};
use serde::Serialize;

use crate::time::rfc3339;

/// A role, for JSON output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RoleRow {
    /// The role's name.
    pub name: String,
    /// The permissions that the role grants, such as `write keys:orders/*`.
    pub permissions: Vec<String>,
}

impl RoleRow {
    /// Builds the row of a role.
    #[must_use]
    pub fn new(name: &Name, role: &Role) -> Self {
        let permissions = role.permissions.iter().map(ToString::to_string).collect();
        Self { name: name.to_string(), permissions }
    }
}

/// An account, for JSON output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AccountRow {
    /// The account's name.
    pub name: String,
    /// The names of the account's roles.
    pub roles: Vec<String>,
    /// The account's tokens.
    pub tokens: Vec<TokenRow>,
}

/// A token's metadata, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TokenRow {
    /// The token's name.
    pub id: String,
    /// The expiry time, in RFC 3339 format.
    pub ends: String,
}

impl AccountRow {
    /// Builds the row of an account.
    #[must_use]
    pub fn new(name: &AccountName, account: &Account) -> Self {
        let token = |(id, token): (&Name, &Token)| TokenRow {
            id: id.to_string(),
            ends: rfc3339(token.ends_ms),
        };
        Self {
            name: name.to_string(),
            roles: account.roles.iter().map(ToString::to_string).collect(),
            tokens: account.tokens.iter().map(token).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_exactly_the_fields_of_the_interface() {
        let name = |text: &str| Name::new(text).unwrap();
        let role = Role { permissions: ["write keys:a/*".parse().unwrap()].into() };
        assert_eq!(
            serde_json::to_string(&RoleRow::new(&name("r"), &role)).unwrap(),
            r#"{"name":"r","permissions":["write keys:a/*"]}"#
        );
        let tokens = [(name("t"), Token { sha256: [7; 32], ends_ms: 0 })].into();
        let account = Account { roles: [name("r")].into(), tokens };
        let account = AccountRow::new(&AccountName::new("web").unwrap(), &account);
        assert_eq!(
            serde_json::to_string(&account).unwrap(),
            r#"{"name":"web","roles":["r"],"tokens":[{"id":"t","ends":"1970-01-01T00:00:00.000Z"}]}"#
        );
    }
}
