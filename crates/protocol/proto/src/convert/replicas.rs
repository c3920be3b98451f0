//! Conversions of the copies of a partition.

use quorate_core::{Replicas, Standby, internal::replicas::standby};

use super::{
    ConvertError, each, name, name_or_empty, optional_name,
    write::{required_epoch, required_session},
};
use crate::v1;

pub(super) fn standby_message(it: &Standby) -> v1::Standby {
    v1::Standby {
        worker: it.worker.to_string(),
        session: Some(it.session.into()),
        address: it.address.clone(),
        since: Some(it.since.into()),
        ready: it.is_ready,
        leaving: it.is_leaving,
    }
}

pub(super) fn message(replicas: &Replicas) -> v1::Replicas {
    v1::Replicas {
        owner: name_or_empty(replicas.owner.as_ref()),
        address: replicas.address.clone(),
        target: name_or_empty(replicas.target.as_ref()),
        processes: replicas.processes.iter().map(Into::into).collect(),
        standbys: replicas.standbys.iter().map(standby_message).collect(),
        error: replicas.error.clone(),
        shard_counts: replicas.shard_counts.clone(),
        splits_into: replicas.splits_into,
        parent: replicas.parent,
    }
}

pub(super) fn read(message: v1::Replicas) -> Result<Replicas, ConvertError> {
    if message.shard_counts.contains(&0) {
        return Err(ConvertError::new("shard_counts", "must not be 0"));
    }
    let mut replicas = Replicas::default();
    replicas.owner = optional_name(&message.owner, "owner")?;
    replicas.target = optional_name(&message.target, "target")?;
    replicas.processes = each(message.processes, "processes", TryInto::try_into)?;
    replicas.standbys = each(message.standbys, "standbys", read_standby)?;
    (replicas.address, replicas.error) = (message.address, message.error);
    replicas.shard_counts = message.shard_counts;
    (replicas.splits_into, replicas.parent) = (message.splits_into, message.parent);
    Ok(replicas)
}

pub(super) fn read_standby(message: v1::Standby) -> Result<Standby, ConvertError> {
    let (session, since) =
        (required_session(message.session, "session")?, required_epoch(message.since, "since")?);
    let mut standby = standby(name(&message.worker, "worker")?, session, message.address, since);
    (standby.is_ready, standby.is_leaving) = (message.ready, message.leaving);
    Ok(standby)
}
