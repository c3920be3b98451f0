//! The calls of `ReplicaService`, and the wait for a resize.

use std::time::Duration;

use quorate_core::{Name, registry::plan::Plan};
use quorate_proto::{
    convert::{nested, texts},
    rpc::replica,
    v1,
};
use tokio::time::{Instant, sleep};

use crate::{call::Call, client::Client, error::Error};

const POLL_EVERY: Duration = Duration::from_millis(250);
/// How often an unchanged progress is repeated.
const REPEAT_EVERY: Duration = Duration::from_secs(10);

/// Grows a shard set, and waits until each shard has split and is served. Calls `report` with a description of the progress.
/// Cancelling it does not stop the resize.
///
/// # Errors
/// Fails if the resize is refused, the cluster is unavailable at the start, or the set is deleted.
pub async fn resize(
    client: &Client,
    set: &Name,
    count: u32,
    mut report: impl FnMut(&str),
) -> Result<(), Error> {
    let request = v1::ResizeRequest { name: set.to_string(), count, context: None };
    Call::repeatable(client, replica::Resize(request)).await?;

    let (mut last, mut reported_at) = (String::new(), Instant::now());
    loop {
        let progress = match progress(client, set).await {
            Ok(Some(progress)) => progress,
            Ok(None) => return Ok(()),
            Err(error) if error.is_retryable() => format!("cannot read the progress: {error}"),
            Err(error) => return Err(error),
        };
        if progress != last || reported_at.elapsed() >= REPEAT_EVERY {
            report(&progress);
            (last, reported_at) = (progress, Instant::now());
        }
        sleep(POLL_EVERY).await;
    }
}

/// Describes what a resize waits for, if anything.
async fn progress(client: &Client, set: &Name) -> Result<Option<String>, Error> {
    let mut shards = client.list_routes(Some(set)).await?.value;
    shards.retain(|it| it.shard_count != it.initial_shard_count);
    let open = shards.iter().filter(|it| it.is_splitting || !it.is_loaded);
    let failure = open
        .clone()
        .find(|it| !it.error.is_empty())
        .map(|it| format!("; {}: {}", it.served_by, it.error));
    let loading = open.clone().filter(|it| !it.is_loaded).find_map(|it| {
        Some(format!("; worker {} is loading {}", it.owner.as_ref()?.worker, it.served_by))
    });

    // A shard that has split may move again, so only the splits measure the progress.
    let unsplit = shards.iter().filter(|it| it.is_splitting).count();
    let open = open.count();
    let all = shards.len();
    let progress = match open.saturating_sub(unsplit) {
        0 => format!("{} of {all} shards are split", all - unsplit),
        more => format!("{} of {all} shards are split, {more} not served yet", all - unsplit),
    };
    Ok((open > 0).then(|| progress + &failure.or(loading).unwrap_or_default()))
}

/// Returns the moves after the loss of workers, and the partitions at risk with the reasons.
///
/// # Errors
/// Fails if a worker does not exist, or the cluster is unavailable or too old.
pub async fn preview_loss(
    client: &Client,
    workers: Vec<Name>,
) -> Result<(Plan, Vec<(String, String)>), Error> {
    let request = v1::PreviewLossRequest { workers: texts(workers), read: None };
    let call = Call::read(client, replica::PreviewLoss(request)).long().decode(|response| {
        let risks = response.risks.into_iter().map(|risk| (risk.partition, risk.reason));
        Ok((nested(response.plan, "plan")?, risks.collect()))
    });
    Ok(call.await?.value)
}
