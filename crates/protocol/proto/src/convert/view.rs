//! Conversions of the rows of views.

use quorate_core::{
    Epoch, Key,
    internal::view::{bare_grant, endpoint, pending_path, unowned_route},
    streams::view::{Endpoint, Grant, Path, Route, RouteState},
};

use super::{
    ConvertError, Within, connection, decode_enum, each, name, name_or_empty,
    needs::{read_units, unit_names},
    optional_name, pool,
    replicas::{read_standby, standby_message},
    required,
    write::partition_id,
};
use crate::v1;

impl From<&Route> for v1::Route {
    fn from(route: &Route) -> Self {
        Self {
            partition: route.partition.to_string(),
            served_by: route.served_by.to_string(),
            state: route.state.number(),
            owner: route.owner.as_ref().map(endpoint_message),
            epoch: route.epoch.map(Into::into),
            token: route.epoch.map_or(0, Epoch::token),
            standbys: route.standbys.iter().map(standby_message).collect(),
            moving_to: name_or_empty(route.moving_to.as_ref()),
            error: route.error.clone(),
            failed_on: name_or_empty(route.failed_on.as_ref()),
            standby_error: route.standby_error.clone(),
            loaded: route.is_loaded,
            splitting: route.is_splitting,
            shards: route.shards.clone(),
            shard_count: route.shard_count,
            initial_shard_count: route.initial_shard_count,
            named: route.is_named,
            name: if route.is_named { route.partition.name().into() } else { String::new() },
            units: unit_names(&route.units),
        }
    }
}

impl TryFrom<v1::Route> for Route {
    type Error = ConvertError;

    fn try_from(message: v1::Route) -> Result<Self, ConvertError> {
        let mut route = unowned_route(partition_id(&message.partition, "partition")?);
        route.served_by = partition_id(&message.served_by, "served_by")?;
        route.state = decode_enum(message.state, RouteState::from_number).within("state")?;
        route.owner = read_endpoint(message.owner).within("owner")?;
        route.epoch = message.epoch.map(Into::into);
        route.standbys = each(message.standbys, "standbys", read_standby)?;
        route.moving_to = optional_name(&message.moving_to, "moving_to")?;
        route.error = message.error;
        route.failed_on = optional_name(&message.failed_on, "failed_on")?;
        route.standby_error = message.standby_error;
        route.is_loaded = message.loaded;
        route.is_splitting = message.splitting;
        route.shards = message.shards;
        route.shard_count = message.shard_count;
        route.initial_shard_count = message.initial_shard_count;
        route.is_named = message.named;
        route.units = read_units(message.units, "units")?;
        Ok(route)
    }
}

impl From<&Grant> for v1::Grant {
    fn from(grant: &Grant) -> Self {
        Self {
            id: grant.id.to_string(),
            allocation: Some(pool::allocation_message(&grant.id, &grant.allocation)),
            status: Some((&grant.status).into()),
            holder_label: grant.holder_label.clone(),
            holder_account: grant.holder_account.clone(),
            holder_worker: name_or_empty(grant.holder_worker.as_ref()),
        }
    }
}

impl TryFrom<v1::Grant> for Grant {
    type Error = ConvertError;

    fn try_from(message: v1::Grant) -> Result<Self, ConvertError> {
        let id = pool::allocation_id(&message.id, "id")?;
        let allocation = required(message.allocation, "allocation")?;
        let allocation =
            pool::read_allocation(&Key::allocation(&id), allocation).within("allocation")?;

        let mut grant = bare_grant(id, allocation);
        grant.status = required(message.status, "status")?.try_into().within("status")?;
        grant.holder_label = message.holder_label;
        grant.holder_account = message.holder_account;
        grant.holder_worker = optional_name(&message.holder_worker, "holder_worker")?;
        Ok(grant)
    }
}

impl From<&Path> for v1::Path {
    fn from(path: &Path) -> Self {
        Self {
            connection: path.connection.to_string(),
            sender: path.sender.as_ref().map(endpoint_message),
            receiver: path.receiver.as_ref().map(endpoint_message),
            state: path.state.map_or(v1::ConnectionState::Pending, Into::into).into(),
            since_ms: path.since_ms,
            error: path.error.clone(),
            attempts: path.attempts,
            retry_at_ms: path.retry_at_ms,
            sender_epoch: path.sender_epoch.map(Into::into),
            receiver_epoch: path.receiver_epoch.map(Into::into),
        }
    }
}

impl TryFrom<v1::Path> for Path {
    type Error = ConvertError;

    fn try_from(message: v1::Path) -> Result<Self, ConvertError> {
        let mut path = pending_path(connection::path_id(&message.connection, "connection")?);
        path.sender = read_endpoint(message.sender).within("sender")?;
        path.receiver = read_endpoint(message.receiver).within("receiver")?;
        path.state = connection::state(message.state).within("state")?;
        path.since_ms = message.since_ms;
        path.error = message.error;
        path.attempts = message.attempts;
        path.retry_at_ms = message.retry_at_ms;
        path.sender_epoch = message.sender_epoch.map(Into::into);
        path.receiver_epoch = message.receiver_epoch.map(Into::into);
        Ok(path)
    }
}

fn endpoint_message(endpoint: &Endpoint) -> v1::Endpoint {
    v1::Endpoint { worker: endpoint.worker.to_string(), address: endpoint.address.clone() }
}

fn read_endpoint(message: Option<v1::Endpoint>) -> Result<Option<Endpoint>, ConvertError> {
    message.map(|it| Ok(endpoint(name(&it.worker, "worker")?, it.address))).transpose()
}
