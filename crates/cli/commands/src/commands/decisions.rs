//! The leader's automatic decisions about networks and partitions, with their reasons and the
//! figures behind them.

use anyhow::Result;
use quorate_client::{Client, WatchEvent};
use quorate_core::{Filter, Kind, Origin};
use quorate_json::time::rfc3339;
use serde::Serialize;

use super::{
    Context,
    changes::{self, Changes},
};
use crate::output::text;

/// The number of most recent decisions to show.
const SHOWN: usize = 5;
/// The controllers that change where and how processes run.
const CONTROLLERS: [&str; 3] = ["scaler", "partitioner", "balancer"];

/// One decision of a controller.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Decision {
    revision: u64,
    time: String,
    by: String,
    reason: String,
}

/// Returns the most recent decisions about the partitions that match `filter`, oldest first.
pub(super) async fn recent(
    context: &Context,
    client: &Client,
    filter: Filter,
) -> Result<Vec<Decision>> {
    let end = changes::now(client).await.map_err(|error| context.explain(&error))?;
    let filter = Filter { kinds: vec![Kind::Partition], ..filter };
    let kept =
        Changes { from: None, end: Some(end), filter, with_previous: false, partitions_of: None };
    let mut found: Vec<Decision> = Vec::new();
    let collect = |event| {
        found.extend(decision(&event));
        if found.len() > 2 * SHOWN {
            found.drain(..SHOWN);
        }
        Ok(())
    };
    kept.each(context, client, |_| (), collect)
        .await
        .map_err(|it| changes::explain(context, it))?;
    found.drain(..found.len().saturating_sub(SHOWN));
    Ok(found)
}

fn decision(event: &WatchEvent) -> Option<Decision> {
    let WatchEvent::Changes { revision, origin, time_ms, .. } = event else { return None };
    let Origin { reason, .. } = origin;
    let by = origin.own_label();
    (CONTROLLERS.contains(&by) && !reason.is_empty()).then(|| Decision {
        revision: revision.get(),
        time: rfc3339(*time_ms),
        by: by.to_owned(),
        reason: reason.to_string(),
    })
}

/// Formats the decisions for display. Returns an empty string if there are none.
pub(super) fn text(decisions: &[Decision]) -> String {
    let line =
        |it: &Decision| format!("{}  {}: {}\n", it.time, it.by, text::cell(it.reason.as_bytes()));
    let lines: String = decisions.iter().map(line).collect();
    if lines.is_empty() { lines } else { format!("\nDone by the leader:\n{lines}") }
}
