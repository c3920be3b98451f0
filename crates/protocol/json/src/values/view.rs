//! The JSON form of the rows of views, which is the same in lists and in change streams.
//!
//! There can be a million routes or paths, so they are serialized without a tree of values. Their fields are declared in the
//! order of their names, which is the order of a tree.

use std::{borrow::Cow, collections::BTreeMap};

use quorate_core::{
    Epoch, Name, PartitionId,
    streams::view::{Endpoint, Grant, Path, PathId, Route},
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{AsText, pool::allocation_value, replicas::standby};

#[derive(Serialize)]
struct EndpointValue<'a> {
    address: &'a str,
    worker: &'a Name,
}

#[derive(Serialize)]
struct RouteValue<'a> {
    epoch: Option<AsText<Epoch>>,
    error: Option<&'a str>,
    failed_on: Option<&'a Name>,
    initial_shard_count: u32,
    loaded: bool,
    moving_to: Option<&'a Name>,
    name: Option<Cow<'a, str>>,
    named: bool,
    owner: Option<EndpointValue<'a>>,
    partition: AsText<&'a PartitionId>,
    served_by: AsText<&'a PartitionId>,
    shard_count: u32,
    shards: &'a [u32],
    splitting: bool,
    standby_error: Option<&'a str>,
    standbys: Vec<Value>,
    state: &'static str,
    token: Option<i64>,
    units: &'a BTreeMap<Name, Vec<String>>,
}

#[derive(Serialize)]
struct PathValue<'a> {
    attempts: u32,
    connection: AsText<&'a PathId>,
    error: Option<&'a str>,
    receiver: Option<EndpointValue<'a>>,
    receiver_epoch: Option<AsText<Epoch>>,
    retry_at_ms: Option<u64>,
    sender: Option<EndpointValue<'a>>,
    sender_epoch: Option<AsText<Epoch>>,
    since_ms: Option<u64>,
    state: &'static str,
}

/// Returns the JSON form of a route.
#[must_use]
pub fn route(route: &Route) -> impl Serialize {
    RouteValue {
        epoch: route.epoch.map(AsText),
        error: unless_empty(&route.error),
        failed_on: route.failed_on.as_ref(),
        initial_shard_count: route.initial_shard_count,
        loaded: route.is_loaded,
        moving_to: route.moving_to.as_ref(),
        name: route.is_named.then(|| route.partition.name()),
        named: route.is_named,
        owner: route.owner.as_ref().map(endpoint),
        partition: AsText(&route.partition),
        served_by: AsText(&route.served_by),
        shard_count: route.shard_count,
        shards: &route.shards,
        splitting: route.is_splitting,
        standby_error: unless_empty(&route.standby_error),
        standbys: route.standbys.iter().map(standby).collect(),
        state: route.state.as_str(),
        token: route.epoch.map(Epoch::token),
        units: &route.units,
    }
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

pub(crate) fn path(path: &Path) -> impl Serialize {
    PathValue {
        attempts: path.attempts,
        connection: AsText(&path.connection),
        error: unless_empty(&path.error),
        receiver: path.receiver.as_ref().map(endpoint),
        receiver_epoch: path.receiver_epoch.map(AsText),
        retry_at_ms: Some(path.retry_at_ms).filter(|it| *it > 0),
        sender: path.sender.as_ref().map(endpoint),
        sender_epoch: path.sender_epoch.map(AsText),
        since_ms: path.state.map(|_| path.since_ms),
        state: path.state.map_or("pending", |it| it.as_str()),
    }
}

fn endpoint(endpoint: &Endpoint) -> EndpointValue<'_> {
    EndpointValue { address: &endpoint.address, worker: &endpoint.worker }
}

fn unless_empty(text: &str) -> Option<&str> {
    Some(text).filter(|it| !it.is_empty())
}
