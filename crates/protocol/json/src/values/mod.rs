//! The JSON form of records.
//!
//! A record's fields are declared once, in its row. Change streams show that row. A list shows the same row, flattened into
//! a summary row if the list adds something. The HTTP API and `--output json` share these rows, and tables read them too.
//! A small record that no table shows has a `json!` literal in place of a row.

mod access;
mod alert;
mod allocation;
mod connection;
mod link;
mod network;
mod partition;
mod pool;
mod replicas;
pub(crate) mod view;
mod worker;

use std::fmt::Display;

use quorate_core::{Key, Record, TypedRecord};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

pub use self::{
    access::{AccountRow, RoleRow, TokenRow},
    alert::AlertRow,
    allocation::{AllocationRow, GrantRow},
    connection::{ConnectionRow, StatusRow},
    network::{ProcessRow, network_value},
    partition::PartitionRow,
    pool::{PoolRow, PoolSummaryRow, PoolUse, TenantSummaryRow, TenantUse},
    view::route as route_value,
    worker::{WorkerRow, WorkerSummaryRow},
};

/// Serializes a value as its text.
struct AsText<T>(T);

impl<T: Display> Serialize for AsText<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// Serializes like [`record_value`], but without a tree of values for the kinds that are most numerous.
pub(crate) struct RecordValue<'a>(pub(crate) &'a Key, pub(crate) &'a Record);

impl Serialize for RecordValue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match TypedRecord::new(self.0, self.1) {
            TypedRecord::Route(_, route) => view::route(route).serialize(serializer),
            TypedRecord::Path(_, path) => view::path(path).serialize(serializer),
            TypedRecord::Partition(Some(id), partition) => {
                PartitionRow::new(&id, partition).serialize(serializer)
            }
            _ => record_value(self.0, self.1).serialize(serializer),
        }
    }
}

/// Converts the value of a record of any kind to JSON.
#[must_use]
pub fn record_value(key: &Key, record: &Record) -> Value {
    let text = key.text();
    match TypedRecord::new(key, record) {
        TypedRecord::Entry(_, entry) => String::from_utf8_lossy(&entry.value).into(),
        TypedRecord::Session(_, session) => {
            json!({ "id": text, "ttl_ms": session.ttl_ms, "label": session.own_label() })
        }
        TypedRecord::Role(id, role) => id.map_or(Value::Null, |id| json!(RoleRow::new(&id, role))),
        TypedRecord::Account(id, account) => {
            id.map_or(Value::Null, |id| json!(AccountRow::new(&id, account)))
        }
        TypedRecord::Load(_, load) => json!({ "of": text, "load_ppm": load.load_ppm }),
        TypedRecord::Throughput(_, throughput) => {
            json!({ "partition": text, "processes": throughput.processes })
        }
        TypedRecord::Set(_, set) => json!({
            "name": text,
            "named": set.is_named,
            "count": (!set.is_named).then_some(set.count),
            "initial_count": (!set.is_named).then_some(set.initial_count),
            "resized": set.is_resized,
            "options": set.ownership,
            "needs": set.needs,
            "requires": set.requires,
            "pool": set.pool,
            "tenant": set.tenant,
        }),
        TypedRecord::PartitionNeeds(_, own) => {
            json!({ "partition": text, "needs": own.needs, "requires": own.requires })
        }
        TypedRecord::Edge(id, edge) => id.map_or(Value::Null, |id| link::edge(&id, edge)),
        TypedRecord::Holding(_, holding) => json!({
            "partition": text,
            "worker": holding.worker,
            "pool_units": holding.pool_units,
            "worker_units": holding.worker_units,
            "outdated": holding.is_outdated,
            "revoked_until_ms": holding.revoked_until_ms,
        }),
        TypedRecord::Described(_, described) => {
            json!({ "network": text, "partitions": described.count, "shares": described.shares })
        }
        TypedRecord::PartitionStatus(_, status) => json!({
            "partition": text,
            "status": status.state.as_str(),
            "worker": status.worker,
            "error": unless_empty(&status.error),
            "failures": status.failures,
        }),
        TypedRecord::AllocationStatus(_, status) => json!({
            "allocation": text,
            "leased": status.leased,
            "units": status.units,
            "cause": status.cause.map(|it| it.as_str()),
            "job": status.job.as_ref().map(|it| json!({ "user": it.user, "host": it.host, "program": it.program })),
        }),
        TypedRecord::PoolUnits(_, pool) => json!({ "pool": text, "units": pool.units }),
        TypedRecord::Replicas(_, it) => replicas::value(&text, it),
        TypedRecord::Route(_, it) => json!(view::route(it)),
        TypedRecord::Grant(_, it) => json!(GrantRow::new(it)),
        TypedRecord::Path(_, it) => json!(view::path(it)),
        TypedRecord::Link(id, link) => id.map_or(Value::Null, |id| link::value(&id, link)),
        TypedRecord::Member(_, member) => json!({
            "id": text,
            "peer": member.peer,
            "client": member.client,
            "state": member.state.as_str(),
        }),
        TypedRecord::Action(_, action) => json!({
            "type": text.split('/').next(),
            "subjects": action.subjects,
            "omitted": action.omitted,
            "worker": action.worker,
            "detail": action.detail,
        }),
        TypedRecord::Alert(id, alert) => {
            id.map_or(Value::Null, |id| json!(AlertRow::new(&id, alert)))
        }
        TypedRecord::Window(..)
        | TypedRecord::Reply(..)
        | TypedRecord::Deletions(..)
        | TypedRecord::Expiry(..)
        | TypedRecord::LastSwitch(..)
        | TypedRecord::ProvisionalId(..)
        | TypedRecord::LastWrite(..)
        | TypedRecord::Quota(..)
        | TypedRecord::Policy(..) => Value::Null,
        TypedRecord::Setting(_, value) => value.into(),
        TypedRecord::Network(_, network) => network_value(network),
        TypedRecord::Partition(id, partition) => {
            id.map_or(Value::Null, |id| json!(PartitionRow::new(&id, partition)))
        }
        TypedRecord::Connection(id, connection) => {
            id.map_or(Value::Null, |id| json!(ConnectionRow::new(&id, connection)))
        }
        TypedRecord::ConnectionStatus(id, status) => {
            id.map_or(Value::Null, |id| json!(StatusRow::with_id(&id, status)))
        }
        TypedRecord::Pool(_, pool) => json!(PoolRow::new(&text, pool, &pool.tenants)),
        TypedRecord::Allocation(id, allocation) => {
            id.map_or(Value::Null, |id| json!(AllocationRow::new(&id, allocation)))
        }
        TypedRecord::Worker(_, worker) => json!(WorkerRow::new(&text, worker)),
    }
}

/// Returns `None` for an empty text, which JSON shows as null.
fn unless_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}
