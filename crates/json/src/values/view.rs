//! The JSON form of the rows of views, which is the same in lists and in change streams.

use quorate_core::{
    Epoch,
    streams::view::{Grant, Path, Route},
};
use serde_json::{Value, json};

use super::{pool::allocation_value, replicas::standby};

pub(crate) fn route(route: &Route) -> Value {
    json!({
        "partition": route.partition.to_string(),
        "served_by": route.served_by.to_string(),
        "state": route.state.as_str(),
        "owner": route.owner,
        "epoch": route.epoch.map(|it| it.to_string()),
        "token": route.epoch.map(Epoch::token),
        "standbys": route.standbys.iter().map(standby).collect::<Vec<_>>(),
        "moving_to": route.moving_to,
        "error": unless_empty(&route.error),
        "failed_on": route.failed_on,
        "standby_error": unless_empty(&route.standby_error),
        "loaded": route.is_loaded,
        "splitting": route.is_splitting,
        "shards": route.shards,
        "shard_count": route.shard_count,
        "initial_shard_count": route.initial_shard_count,
        "named": route.is_named,
        "name": route.is_named.then(|| route.partition.name()),
        "units": route.units,
    })
}

/// Extends the allocation's own fields, with the names that `allocation list` has.
pub(crate) fn grant(grant: &Grant) -> Value {
    let job = grant.status.job.as_ref();
    let mut value = allocation_value(&grant.id, &grant.allocation);
    value["lease"] = json!(grant.status.is_lease());
    value["units"] = json!(grant.status.units);
    value["cause"] = json!(grant.status.cause.map(|it| it.as_str()));
    value["user"] = json!(job.map(|it| &it.user));
    value["host"] = json!(job.map(|it| &it.host));
    value["program"] = json!(job.map(|it| &it.program));
    value["started_ms"] = json!(grant.allocation.grant().map(|it| it.at_ms));
    value["holder_label"] = json!(unless_empty(&grant.holder_label));
    value["holder_account"] = json!(unless_empty(&grant.holder_account));
    value["holder_worker"] = json!(grant.holder_worker);
    value
}

pub(crate) fn path(path: &Path) -> Value {
    json!({
        "connection": path.connection.to_string(),
        "sender": path.sender,
        "receiver": path.receiver,
        "state": path.state.map_or("pending", |it| it.as_str()),
        "since_ms": path.state.map(|_| path.since_ms),
        "error": unless_empty(&path.error),
        "attempts": path.attempts,
        "retry_at_ms": Some(path.retry_at_ms).filter(|it| *it > 0),
        "sender_epoch": path.sender_epoch.map(|it| it.to_string()),
        "receiver_epoch": path.receiver_epoch.map(|it| it.to_string()),
    })
}

fn unless_empty(text: &str) -> Option<&str> {
    Some(text).filter(|it| !it.is_empty())
}
