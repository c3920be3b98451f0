//! Roles and accounts, as they are stored.

use std::sync::Arc;

use quorate_core::{AccessChange, Account, AccountName, Attribution, Origin, Record, Role, Token};

use super::name;

/// The same, by an account.
pub(super) fn by_alice(origin: &Origin) -> Origin {
    let account = AccountName::new("alice").unwrap();
    origin.by(&Attribution { account, is_limited: true })
}

fn role() -> Role {
    let permissions = ["write keys:orders/*", "read networks:net", "admin all"];
    Role { permissions: permissions.iter().map(|text| text.parse().unwrap()).collect() }
}

fn token() -> Token {
    Token {
        sha256: std::array::from_fn(|at| u8::try_from(at).unwrap()),
        ends_ms: 1_700_000_000_000,
    }
}

pub(super) fn access_records() -> Vec<(&'static str, Record)> {
    let (roles, tokens) = ([name("some")].into(), [(name("t1"), token())].into());
    vec![
        ("role", Record::Role(Arc::new(role()))),
        ("account", Record::Account(Arc::new(Account { roles, tokens }))),
    ]
}

pub(super) fn access_changes() -> Vec<AccessChange> {
    let account = || AccountName::new("alice").unwrap();
    vec![
        AccessChange::PutRole { name: name("some"), role: role() },
        AccessChange::DeleteRole { name: name("some") },
        AccessChange::PutAccount { name: account(), roles: [name("some")].into() },
        AccessChange::DeleteAccount { name: account() },
        AccessChange::AddToken { account: account(), id: name("t1"), token: token() },
        AccessChange::RemoveToken { account: account(), id: name("t1") },
    ]
}
