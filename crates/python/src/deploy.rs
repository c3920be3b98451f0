//! Applies networks, and logs their progress and warnings.

use quorate_client::{
    Client, Response,
    dataflow::definition::{AppliedDefinition, NetworkDefinition},
    internal::{Waited, await_switch, is_outdated, other_network, submit, submit_once},
};
use quorate_core::Name;

use crate::{error::CallError, network::AppliedNetwork};

/// Applies a definition, and waits for its drain as long as that makes progress.
pub(crate) async fn apply(
    client: Client,
    name: Name,
    definition: NetworkDefinition,
    force: bool,
) -> Result<AppliedNetwork, CallError> {
    let mut applied = submit(&client, &name, &definition, force).await?;
    finish(&client, &definition, &mut applied).await?;
    Ok(AppliedNetwork::new(&applied))
}

/// Fails if a file that gives the network its name would replace an unrelated network.
pub(crate) async fn check_namesake(
    client: Client,
    name: Name,
    definition: NetworkDefinition,
) -> Result<(), CallError> {
    match other_network(&client, &name, &definition.spec).await? {
        Some(why) => Err(CallError::new(
            "Rejected",
            format!("{why}; pass another `name`, or name=\"{name}\" to replace the network"),
        )),
        None => Ok(()),
    }
}

/// Applies a definition unless it was applied before. Does not wait for a drain, which may need the
/// worker that starts next.
pub(crate) async fn apply_once(
    client: Client,
    name: Name,
    definition: NetworkDefinition,
    rollback: bool,
) -> Result<(), CallError> {
    match submit_once(&client, &name, &definition, rollback).await? {
        Some(mut applied) if applied.value.is_pending => drop(tokio::spawn(async move {
            if let Err(trouble) = finish(&client, &definition, &mut applied).await {
                tracing::warn!("{}", trouble.message);
            }
        })),
        Some(mut applied) => finish(&client, &definition, &mut applied).await?,
        None if is_outdated(&client, &name, &definition).await => tracing::warn!(
            "network {name} has been changed since this version of it was applied, and stays as it is; to go back to this \
             version, start once with QUORATE_ROLLBACK=1"
        ),
        None => {}
    }
    Ok(())
}

async fn finish(
    client: &Client,
    definition: &NetworkDefinition,
    applied: &mut Response<AppliedDefinition>,
) -> Result<(), CallError> {
    let name = applied.value.network.name.clone();
    let report = |what: &str| tracing::info!("the change of network {name} waits for {what}");
    match await_switch(client, definition, applied, report).await? {
        Waited::Failed(why) => {
            return Err(CallError::new(
                "Rejected",
                format!("network {name} was not changed: {why}"),
            ));
        }
        Waited::Stalled(what) => tracing::warn!(
            "the change of network {name} stays pending, and waits for {what}; `apply_network(network, force=True)` switches \
             now, and state may then count those messages twice"
        ),
        _ => {}
    }
    if let Some(warning) = &applied.value.warning {
        tracing::warn!("{warning}");
    }
    Ok(())
}
