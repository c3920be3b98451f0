//! Rows that show roles, accounts and the caller's identity.
//!
//! The names of the JSON fields are an interface: fields are added, never renamed.

use std::fmt;

use quorate_client::Caller;
use quorate_json::{
    time::rfc3339,
    values::{AccountRow, RoleRow, TokenRow},
};
use quorate_proto::v1::ListTokenUsesResponse;
use serde::Serialize;

use super::{
    Row, Table,
    text::{dash_if_empty, or_dash},
};

impl Row for RoleRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("ROLE", |row| &row.name);
        table.text("ALLOWS", |row| listed(&row.permissions));
    }
}

/// An account, with the last use of each token.
#[derive(Debug, Serialize)]
pub(crate) struct UsedAccountRow {
    name: String,
    roles: Vec<String>,
    tokens: Vec<UsedToken>,
}

#[derive(Debug, Serialize)]
struct UsedToken {
    #[serde(flatten)]
    token: TokenRow,
    last_used: Option<String>,
    /// The latest start of a member. Uses before it may be missing.
    observed_since: Option<String>,
}

impl UsedAccountRow {
    /// Adds the uses that the members have reported.
    pub(crate) fn new(account: AccountRow, reports: &[ListTokenUsesResponse]) -> Self {
        let AccountRow { name, roles, tokens } = account;
        let used = |token: TokenRow| {
            let uses = reports
                .iter()
                .flat_map(|it| &it.uses)
                .filter(|it| it.account == name && it.id == token.id);
            let last_used = uses.map(|it| it.used_ms).max().map(rfc3339);
            let observed_since = reports.iter().map(|it| it.since_ms).max().map(rfc3339);
            UsedToken { token, last_used, observed_since }
        };
        Self { tokens: tokens.into_iter().map(used).collect(), name, roles }
    }
}

impl Row for UsedAccountRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("ACCOUNT", |row| &row.name);
        table.text("ROLES", |row| listed(&row.roles));
        table.text("TOKENS", |row| listed(&texts(&row.tokens)));
    }
}

impl fmt::Display for UsedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} until {}", self.token.id, &self.token.ends[..10])?;
        match (&self.last_used, &self.observed_since) {
            (Some(at), _) => write!(f, " (last used {}Z)", &at[..19]),
            (None, Some(at)) => write!(f, " (unused since {}Z)", &at[..19]),
            (None, None) => Ok(()),
        }
    }
}

/// The caller's authenticated account and its permissions, for `whoami`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct CallerRow {
    account: Option<String>,
    unlimited: bool,
    roles: Vec<String>,
    permissions: Vec<String>,
}

impl CallerRow {
    pub(crate) fn new(caller: &Caller) -> Self {
        Self {
            account: caller.account.as_ref().map(ToString::to_string),
            unlimited: caller.is_unlimited,
            roles: texts(&caller.roles),
            permissions: texts(&caller.permissions),
        }
    }
}

impl Row for CallerRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("ACCOUNT", |row| or_dash(row.account.as_ref()));
        table.text("ROLES", |row| listed(&row.roles));
        table.text("MAY", |row| match row.unlimited {
            true => "everything".to_owned(),
            false if row.permissions.is_empty() => "nothing".to_owned(),
            false => listed(&row.permissions),
        });
    }
}

fn texts<'a, T: ToString + 'a>(all: impl IntoIterator<Item = &'a T>) -> Vec<String> {
    all.into_iter().map(ToString::to_string).collect()
}

fn listed(all: &[String]) -> String {
    dash_if_empty(&all.join(", "))
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::output::table::cells;

    #[test]
    fn an_account_is_a_row() {
        let token = TokenRow { id: "t".into(), ends: "1970-01-01T00:00:00.000Z".into() };
        let account =
            AccountRow { name: "web".into(), roles: vec!["r".into()], tokens: vec![token] };
        assert_eq!(cells(&UsedAccountRow::new(account, &[])), ["web", "r", "t until 1970-01-01"]);
    }

    #[test]
    fn a_caller_has_exactly_the_fields_of_the_interface() {
        let nobody = CallerRow::new(&Caller::default());
        assert_eq!(
            serde_json::to_string(&nobody).unwrap(),
            r#"{"account":null,"unlimited":false,"roles":[],"permissions":[]}"#
        );
    }
}
