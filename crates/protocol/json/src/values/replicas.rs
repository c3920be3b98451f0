//! The JSON form of the copies of a partition.

use quorate_core::{Replicas, Standby};
use serde_json::{Value, json};

use super::unless_empty;

pub(super) fn standby(it: &Standby) -> Value {
    json!({
        "worker": it.worker,
        "address": it.address,
        "since": it.since.to_string(),
        "ready": it.is_ready,
        "leaving": it.is_leaving,
    })
}

pub(super) fn value(partition: &str, replicas: &Replicas) -> Value {
    json!({
        "partition": partition,
        "owner": replicas.owner,
        "address": replicas.owner.as_ref().map(|_| &replicas.address),
        "target": replicas.target,
        "processes": replicas.processes.iter().map(|it| &it.id).collect::<Vec<_>>(),
        "standbys": replicas.standbys.iter().map(standby).collect::<Vec<_>>(),
        "error": unless_empty(&replicas.error),
        "shard_counts": replicas.shard_counts,
        "splits_into": replicas.splits_into,
        "parent": replicas.parent,
    })
}
