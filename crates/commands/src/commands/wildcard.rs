//! Warns of a misplaced or missing `*`. Roles spell a prefix with it, but everywhere else it is an ordinary character.

use quorate_core::Permission;

use crate::{
    args::{Command, KvCommand, QuotaCommand, Selection},
    output::{note, text::cell},
};

/// Warns if the prefix among a command's arguments has a `*`.
pub(super) fn check_command(command: &Command) {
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
    if let Some(prefix) = prefix {
        check_prefix(prefix.as_bytes());
    }
}

/// Warns if a permission names what looks like a prefix without a `*`.
pub(super) fn check_permission(permission: &Permission) {
    if permission.names.ends_with('/') {
        let text = cell(permission.to_string().as_bytes());
        note(&format!("warning: '{text}' matches only that exact name; did you mean '{text}*'?"));
    }
}

/// Warns if a prefix has a `*`. That is no error, since keys may contain one.
pub(super) fn check_prefix(prefix: &[u8]) {
    let advice = match prefix.iter().position(|byte| *byte == b'*') {
        None => return,
        Some(0) => "for all keys, give no prefix".to_owned(),
        Some(at) => format!("did you mean '{}'?", cell(&prefix[..at])),
    };
    note(&format!(
        "warning: * is not a wildcard here, so the prefix '{}' matches only keys with a literal *; {advice}",
        cell(prefix)
    ));
}
