//! `quota`: lists and changes storage quotas.

use std::num::NonZeroU64;

use anyhow::Result;

use super::Context;
use crate::{
    args::QuotaCommand,
    failure::Failure,
    output::{note, quotas::QuotaRow},
};

/// Runs a `quota` subcommand.
pub(super) async fn run(context: &Context, command: QuotaCommand) -> Result<()> {
    match command {
        QuotaCommand::List => show(context).await,
        QuotaCommand::Set { size, scope } => set(context, &scope.into_prefix(), Some(size)).await,
        QuotaCommand::Reset(scope) => reset(context, &scope.into_prefix()).await,
    }
}

/// Shows the quotas, and the store's usage by class and by account. In JSON those are fields of the store's row.
async fn show(context: &Context) -> Result<()> {
    let output = context.output;
    let rows = list(context).await?;
    output.rows(&rows)?;

    let Some(store) = rows.first().filter(|_| !output.is_json()) else { return Ok(()) };
    let classes = store.classes();
    if !classes.is_empty() {
        output.text(&format!("\n{}", output.table(&classes)))?;
    }
    if !store.accounts.is_empty() {
        output.text(&format!("\n{}", output.table(&store.accounts)))?;
    }
    Ok(())
}

async fn list(context: &Context) -> Result<Vec<QuotaRow>> {
    let quotas = context.client()?.list_quotas().await.map_err(|error| context.explain(&error))?;
    Ok(quotas.value.into_iter().map(QuotaRow::from).collect())
}

async fn reset(context: &Context, prefix: &str) -> Result<()> {
    if !list(context).await?.iter().any(|row| row.prefix == prefix) {
        let failure = Failure::not_found(format!("prefix {prefix} has no quota"));
        return Err(failure.hint("`quorate quota list` shows all quotas").into());
    }
    set(context, prefix, None).await
}

/// Changes a quota, and shows the result.
async fn set(context: &Context, prefix: &str, bytes_max: Option<NonZeroU64>) -> Result<()> {
    let call = context.client()?.set_quota(prefix, bytes_max);
    call.await.map_err(|error| context.explain(&error))?;
    match list(context).await?.into_iter().find(|row| row.prefix == prefix) {
        Some(row) => {
            if let Some(shortfall) = row.shortfall() {
                note(&format!(
                    "warning: this quota is above what the coordinators can hold: {shortfall}. Beyond their \
                     memory, coordinators can be killed; beyond their disks, writes that add data fail"
                ));
            }
            context.output.rows(&[row])
        }
        None => context.output.one(
            &format!("removed the quota of prefix {prefix}"),
            &serde_json::json!({ "prefix": prefix, "bytes_max": null }),
        ),
    }
}
