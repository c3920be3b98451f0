//! `role`, `account` and `whoami`: role-based access control.

use std::{
    fs::OpenOptions,
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::Result;
use quorate_client::{Call, MemberState, call::Operation};
use quorate_core::{AccountName, Name, Role, Token};
use quorate_json::values::{AccountRow, RoleRow};
use quorate_proto::v1::ListTokenUsesResponse;
use quorate_tls::Secret;
use serde_json::json;

use super::Context;
use crate::{
    args::{AccountCommand, RoleCommand},
    failure::Failure,
    output::{
        self,
        access::{CallerRow, UsedAccountRow},
    },
    probe::Probe,
};

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// Runs a `role` subcommand.
pub(super) async fn run_role(context: &Context, command: RoleCommand) -> Result<()> {
    let client = context.client()?;
    match command {
        RoleCommand::List => {
            let found = client.list_access().await.map_err(|error| context.explain(&error))?.value;
            let rows = found.roles.iter().map(|(name, role)| RoleRow::new(name, &role.value));
            context.output.rows(&rows.collect::<Vec<_>>())
        }
        RoleCommand::Set { name, allow } => {
            allow.iter().try_for_each(super::wildcard::check_permission)?;
            let role = Role { permissions: allow.into_iter().collect() };
            changed(context, "role", name.as_str(), client.put_role(&name, role)).await
        }
        RoleCommand::Delete { name } => {
            let deleted = client.delete_role(&name);
            done(context, "role", name.as_str(), "deleted", deleted).await
        }
    }
}

/// Runs an `account` subcommand.
pub(super) async fn run_account(context: &Context, command: AccountCommand) -> Result<()> {
    let client = context.client()?;
    match command {
        AccountCommand::List => {
            let found = client.list_access().await.map_err(|error| context.explain(&error))?.value;
            let has_tokens = found.accounts.iter().any(|(_, it)| !it.value.tokens.is_empty());
            let uses = if has_tokens { token_uses(context).await? } else { Vec::new() };
            let rows = found
                .accounts
                .iter()
                .map(|(name, it)| UsedAccountRow::new(AccountRow::new(name, &it.value), &uses));
            context.output.rows(&rows.collect::<Vec<_>>())
        }
        AccountCommand::Set { name, role, no_roles } => {
            if role.is_empty() && !no_roles {
                require_no_roles(context, &name).await?;
            }
            changed(context, "account", name.as_str(), client.put_account(&name, role)).await
        }
        AccountCommand::Delete { name } => {
            let deleted = client.delete_account(&name);
            done(context, "account", name.as_str(), "deleted", deleted).await
        }
        AccountCommand::Token { name, id, days, file } => {
            add_token(context, &name, &id, days, file.as_deref()).await
        }
        AccountCommand::Revoke { name, id } => {
            let what = format!("token {id} of account");
            let revoked = client.revoke_token(&name, &id);
            done(context, &what, name.as_str(), "revoked", revoked).await
        }
    }
}

/// Refuses to go on if the account has roles, which a command that names none would take from a running service.
async fn require_no_roles(context: &Context, name: &AccountName) -> Result<()> {
    let found = context.client()?.list_access().await.map_err(|error| context.explain(&error))?;
    let accounts = found.value.accounts.iter().filter(|(other, _)| other == name);
    let roles: Vec<_> =
        accounts.flat_map(|(_, it)| it.value.roles.iter()).map(Name::as_str).collect();
    if roles.is_empty() {
        return Ok(());
    }
    let failure = Failure::usage(format!("account {name} keeps its roles: {}", roles.join(", ")));
    Err(failure.hint("--role replaces them, and --no-roles removes them").into())
}

/// Asks every member when tokens were last used. Without the permission to list them, it asks the command's endpoints.
async fn token_uses(context: &Context) -> Result<Vec<ListTokenUsesResponse>> {
    let mut config = context.client_config();
    match context.client()?.members().await {
        Ok(found) => {
            let serving = found
                .value
                .members
                .into_iter()
                .filter(|it| matches!(it.state, MemberState::Voter | MemberState::Learner));
            config.endpoints =
                serving.map(|it| it.client_address).filter(|it| !it.is_empty()).collect();
        }
        Err(error) => output::note(&format!(
            "warning: only the uses at the given endpoints are shown: {error}"
        )),
    }
    let (probe, mut all) = (Probe::new(config, context.security.clone())?, Vec::new());
    for (endpoint, uses) in probe.token_uses(context.global.timeout()).await {
        match uses {
            Ok(uses) => all.push(uses),
            Err(error) => {
                output::note(&format!("warning: the uses at {endpoint} are not shown: {error}"))
            }
        }
    }
    Ok(all)
}

/// Prints the caller's account and permissions.
pub(super) async fn whoami(context: &Context) -> Result<()> {
    let caller = context.client()?.who_am_i().await.map_err(|error| context.explain(&error))?;
    context.output.rows(&[CallerRow::new(&caller.value)])
}

async fn changed<O: Operation>(
    context: &Context,
    what: &str,
    name: &str,
    call: Call<O>,
) -> Result<()> {
    done(context, what, name, "changed", call).await
}

/// Executes `call`, and prints the action and its revision.
async fn done<O: Operation>(
    context: &Context,
    what: &str,
    name: &str,
    done: &str,
    call: Call<O>,
) -> Result<()> {
    let revision = call.await.map_err(|error| context.explain(&error))?.revision();
    let line = format!("{what} {name}: {done} at revision {revision}");
    context.output.one(&line, &json!({ "name": name, "revision": revision }))
}

/// Generates a token and registers its hash. With `file`, the token is saved before it is
/// registered; otherwise it is printed afterwards.
async fn add_token(
    context: &Context,
    account: &AccountName,
    id: &Name,
    days: u32,
    file: Option<&Path>,
) -> Result<()> {
    let secret = Secret::generate(account.as_str())?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
    let ends_ms = now_ms.saturating_add(u64::from(days) * DAY_MS);
    if let Some(file) = file {
        write_new(file, &secret.reveal())?;
    }
    let token = Token { sha256: secret.sha256(), ends_ms };
    if let Err(error) = context.client()?.add_token(account, id, token).await {
        if let Some(file) = file {
            // Remove the useless token file, unless the outcome is unknown and the token may be
            // valid.
            let is_known = error.kind() != quorate_client::ErrorKind::OutcomeUnknown;
            drop(is_known.then(|| std::fs::remove_file(file)));
        }
        return Err(context.explain(&error));
    }
    match file {
        Some(file) => {
            let file = file.display().to_string();
            let line = format!("token {id} of account {account}: {file}, valid for {days} days");
            let row = json!({ "account": account, "id": id, "file": file, "ends_ms": ends_ms });
            context.output.one(&line, &row)
        }
        None => {
            let text = secret.reveal();
            let row = json!({ "account": account, "id": id, "token": text, "ends_ms": ends_ms });
            context.output.one(&text, &row)?;
            output::note(&format!("valid for {days} days; it cannot be shown again"));
            Ok(())
        }
    }
}

/// Creates a file that only its owner can read. Fails instead of overwriting an existing file.
fn write_new(file: &Path, text: &str) -> Result<()> {
    let refused =
        |error: io::Error| Failure::rejected(format!("cannot write {}: {error}", file.display()));
    let mut options = OpenOptions::new();
    let mut new = options.write(true).create_new(true).mode(0o600).open(file).map_err(refused)?;
    new.write_all(format!("{text}\n").as_bytes()).map_err(refused)?;
    Ok(new.sync_all().map_err(refused)?)
}
