//! The JSON form of routes and paths, which is the same in lists and in change streams.
//!
//! There can be a million of them, so their rows borrow what they show.

use std::{borrow::Cow, collections::BTreeMap};

use quorate_core::{
    Epoch, Name, PartitionId,
    streams::view::{Endpoint, Path, PathId, Route},
};
use serde::Serialize;
use serde_json::Value;

use super::{AsText, replicas::standby, unless_empty};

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
    owner: Option<&'a Endpoint>,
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
    receiver: Option<&'a Endpoint>,
    receiver_epoch: Option<AsText<Epoch>>,
    retry_at_ms: Option<u64>,
    sender: Option<&'a Endpoint>,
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
        owner: route.owner.as_ref(),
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

pub(crate) fn path(path: &Path) -> impl Serialize {
    PathValue {
        attempts: path.attempts,
        connection: AsText(&path.connection),
        error: unless_empty(&path.error),
        receiver: path.receiver.as_ref(),
        receiver_epoch: path.receiver_epoch.map(AsText),
        retry_at_ms: Some(path.retry_at_ms).filter(|it| *it > 0),
        sender: path.sender.as_ref(),
        sender_epoch: path.sender_epoch.map(AsText),
        since_ms: path.state.map(|_| path.since_ms),
        state: path.state.map_or("pending", |it| it.as_str()),
    }
}
