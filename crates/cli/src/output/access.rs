//! Rows that show roles, accounts and the caller's identity.
//!
//! The names of the JSON fields are an interface: fields are added, never renamed.

use quorate_client::Caller;
use quorate_json::values::{AccountRow, RoleRow};
use serde::Serialize;

use super::{
    Column::{self, Left, Text},
    Row,
    text::or_dash,
};

impl Row for RoleRow {
    const COLUMNS: &'static [Column] = &[Left("ROLE"), Text("ALLOWS")];

    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), listed(&self.permissions)]
    }
}

impl Row for AccountRow {
    const COLUMNS: &'static [Column] = &[Left("ACCOUNT"), Text("ROLES"), Text("TOKENS")];

    fn cells(&self) -> Vec<String> {
        let tokens = self.tokens.iter().map(|it| format!("{} until {}", it.id, &it.ends[..10]));
        vec![self.name.clone(), listed(&self.roles), listed(&tokens.collect::<Vec<_>>())]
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
    const COLUMNS: &'static [Column] = &[Left("ACCOUNT"), Text("ROLES"), Text("MAY")];

    fn cells(&self) -> Vec<String> {
        let may = match self.unlimited {
            true => "everything".to_owned(),
            false if self.permissions.is_empty() => "nothing".to_owned(),
            false => listed(&self.permissions),
        };
        vec![or_dash(self.account.as_deref()), listed(&self.roles), may]
    }
}

fn texts<'a, T: ToString + 'a>(all: impl IntoIterator<Item = &'a T>) -> Vec<String> {
    all.into_iter().map(ToString::to_string).collect()
}

fn listed(all: &[String]) -> String {
    if all.is_empty() { "-".to_owned() } else { all.join(", ") }
}

#[cfg(test)]
mod tests {
    use quorate_json::values::TokenRow;

    use super::*;

    #[test]
    fn an_account_is_a_row() {
        let token = TokenRow { id: "t".into(), ends: "1970-01-01T00:00:00.000Z".into() };
        let account =
            AccountRow { name: "web".into(), roles: vec!["r".into()], tokens: vec![token] };
        assert_eq!(account.cells(), ["web", "r", "t until 1970-01-01"]);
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
