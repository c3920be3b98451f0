//! `network pause` and `network resume`. Workers drain a network while its pause key exists.

use anyhow::Result;
use quorate_client::internal::{STALLED_AFTER, Waited, await_pause};
use quorate_core::{Name, internal::deployment::pause_key};
use serde::Serialize;

use super::note_wait;
use crate::{
    commands::Context,
    failure::{Exit, Failure},
};

#[derive(Serialize)]
struct PauseRow<'a> {
    network: &'a str,
    paused: bool,
    /// False if the network was already in the requested state.
    changed: bool,
    revision: u64,
}

pub(in crate::commands) async fn pause(context: &Context, name: &Name) -> Result<()> {
    let (client, key, explain) =
        (context.client()?, pause_key(name), |error| context.explain(&error));
    client.get_network(name).await.map_err(explain)?;

    let written =
        client.transaction().when_absent(&key).put(&key, "").commit().await.map_err(explain)?;
    match await_pause(&client, name, note_wait).await.map_err(explain)? {
        Waited::Stalled(what) => {
            let seconds = STALLED_AFTER.as_secs();
            let message = format!(
                "network {name} is paused but not drained: no progress for {seconds} s while waiting for {what}"
            );
            let failure = Failure::new(Exit::Unknown, message);

            Err(failure.hint(format!("`quorate network resume {name}` ends it")).into())
        }
        Waited::Failed(why) => {
            Err(Failure::rejected(format!("network {name} is not paused: {why}")).into())
        }
        _ => {
            let (changed, revision) = (written.value.succeeded, written.revision().get());
            let row = PauseRow { network: name.as_str(), paused: true, changed, revision };
            context
                .output
                .one(&format!("network {name} is paused, with no message in flight"), &row)
        }
    }
}

pub(in crate::commands) async fn resume(context: &Context, name: &Name) -> Result<()> {
    let (client, key, explain) =
        (context.client()?, pause_key(name), |error| context.explain(&error));
    let written =
        client.transaction().when_exists(&key).delete(&key).commit().await.map_err(explain)?;
    let (changed, revision) = (written.value.succeeded, written.revision().get());
    if !changed {
        client.get_network(name).await.map_err(explain)?;
    }
    let line = format!("network {name} {}", if changed { "is resumed" } else { "was not paused" });
    context
        .output
        .one(&line, &PauseRow { network: name.as_str(), paused: false, changed, revision })
}
