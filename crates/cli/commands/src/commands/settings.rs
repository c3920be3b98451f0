//! `settings` and `maintenance`: read and change cluster-wide settings.

use anyhow::Result;
use quorate_client::{Consistency, Reason};
use quorate_core::{
    Key, KeyRange, Kind, Level, Name, Record,
    cluster::setting::{SETTINGS, SettingDefinition, definition},
};

use super::{Context, follow};
use crate::{
    args::{Follow, SettingsCommand, Switch},
    failure::Failure,
    output::settings::SettingRow,
};

/// Runs a `settings` subcommand.
pub(super) async fn run(context: &Context, command: SettingsCommand) -> Result<()> {
    match command {
        SettingsCommand::List(Follow { watch: true }) => {
            follow::follow(context, follow::Settings(level(context).await?)).await
        }
        SettingsCommand::List(_) => list(context).await,
        SettingsCommand::Get { name } => get(context, &name).await,
        SettingsCommand::Set { name, value } => set(context, &name, &value).await,
        SettingsCommand::Reset { name } => reset(context, &name).await,
    }
}

/// Turns maintenance mode on or off through the `maintenance` setting.
pub(super) async fn maintenance(context: &Context, switch: Switch) -> Result<()> {
    let name = Name::new("maintenance")?;
    match switch {
        Switch::On => set(context, &name, "1").await,
        Switch::Off => reset(context, &name).await,
    }
}

async fn list(context: &Context) -> Result<()> {
    let all = KeyRange::all(Kind::Setting);
    let found = context.client()?.range(all).all().await;
    let records = found.map_err(|error| context.explain(&error))?.value;
    let stored = |wanted: &SettingDefinition| {
        records.iter().find_map(|(key, record)| match &record.value {
            Record::Setting(text) if key.bytes == wanted.name.as_bytes() => text.parse().ok(),
            _ => None,
        })
    };
    let level = level(context).await?;
    let rows = SETTINGS.iter().map(|setting| SettingRow::new(setting, stored(setting), level));
    context.output.rows(&rows.collect::<Vec<_>>())
}

async fn get(context: &Context, name: &Name) -> Result<()> {
    show(context, name, Consistency::Linearizable).await
}

/// Reads a setting with the given consistency, and prints it.
async fn show(context: &Context, name: &Name, consistency: Consistency) -> Result<()> {
    let setting = known(name)?;
    let call = context.client()?.get(Key::setting(name)).consistency(consistency);
    let found = call.await.map_err(|error| context.explain(&error))?.value;
    let stored = found.and_then(|found| match &found.value {
        Record::Setting(text) => text.parse().ok(),
        _ => None,
    });
    let level = if setting.has_former_default() { level(context).await? } else { Level::NEWEST };
    let row = SettingRow::new(setting, stored, level);
    context.output.one(&format!("{} = {}", row.name, row.value), &row)
}

async fn set(context: &Context, name: &Name, value: &str) -> Result<()> {
    let setting = known(name)?;
    let number =
        setting.unit.parse(value).map_err(|rule| Failure::usage(format!("{name}: {rule}")))?;
    let number = setting.parse(&number.to_string());
    let number = number.map_err(|error| Failure::usage(format!("{name}: {error}")))?;
    let call = context.client()?.put(Key::setting(name), number.to_string());
    let written = call.await.map_err(|error| context.explain(&error))?;
    show(context, name, Consistency::AtLeast(written.revision())).await
}

async fn reset(context: &Context, name: &Name) -> Result<()> {
    known(name)?;
    let call = context.client()?.delete(Key::setting(name));
    let written = call.await.map_err(|error| context.explain(&error))?;
    show(context, name, Consistency::AtLeast(written.revision())).await
}

/// Returns the cluster's feature level, on which some defaults depend. An account that may not read the status is shown the
/// newest defaults.
async fn level(context: &Context) -> Result<Level> {
    match quorate_client::internal::any_status(&context.client()?).await {
        Ok(status) => Ok(status.value.level),
        Err(error) if error.reason() == Some(Reason::PermissionDenied) => Ok(Level::NEWEST),
        Err(error) => Err(context.explain(&error)),
    }
}

fn known(name: &Name) -> Result<&'static SettingDefinition> {
    let unknown = || {
        Failure::not_found(format!("there is no setting {name}"))
            .hint("`quorate settings list` shows all settings")
    };
    Ok(definition(name).ok_or_else(unknown)?)
}
