//! Refuses a misplaced or missing `*`. Roles spell a prefix with it, but everywhere else it is an ordinary character.

use anyhow::Result;
use quorate_client::entries;
use quorate_core::Permission;

use super::Context;
use crate::{
    args::{Command, KvCommand, QuotaCommand, Selection},
    failure::Failure,
    output::text::cell,
};

/// Checks the prefix among a command's arguments.
pub(super) async fn check_command(context: &Context, command: &Command) -> Result<()> {
    let prefix = match command {
        Command::Kv(KvCommand::Export { prefix } | KvCommand::Usage { prefix }) => Some(&**prefix),
        Command::Kv(KvCommand::Get(args)) => args.prefix.then_some(&*args.key),
        Command::Kv(KvCommand::List(args)) => Some(&*args.prefix),
        Command::Kv(KvCommand::Delete(args)) => args.selection().ok().and_then(Selection::prefix),
        Command::Watch(args) => args.selection().ok().and_then(Selection::prefix),
        Command::History(args) => args.prefix.as_deref(),
        Command::Quota(QuotaCommand::Set { scope, .. }) => scope.prefix.as_deref(),
        _ => None,
    };
    check_prefix(context, prefix.unwrap_or_default().as_bytes()).await
}

/// Refuses a permission that names what looks like a prefix without a `*`.
pub(super) fn check_permission(permission: &Permission) -> Result<(), Failure> {
    if !permission.names.ends_with('/') {
        return Ok(());
    }
    let text = cell(permission.to_string().as_bytes());
    let failure = Failure::usage(format!("'{text}' would match only that exact name"));
    Err(failure.hint(format!("did you mean '{text}*'?")))
}

/// Refuses a prefix with a `*`, unless some key does have one there.
pub(super) async fn check_prefix(context: &Context, prefix: &[u8]) -> Result<()> {
    let Some(at) = prefix.iter().position(|byte| *byte == b'*') else { return Ok(()) };
    let literal = context.client()?.keys(entries(prefix[..=at].to_vec()));
    let found = literal.without_count().limit(1).await.map_err(|error| context.explain(&error))?;
    if !found.value.keys.is_empty() {
        return Ok(());
    }

    let advice = match at {
        0 => "for all keys, give no prefix".to_owned(),
        _ => format!("did you mean '{}'?", cell(&prefix[..at])),
    };
    let message = format!("* is not a wildcard here, and no key begins with '{}'", cell(prefix));
    Err(Failure::usage(message).hint(advice).into())
}
