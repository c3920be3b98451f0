//! Converts the messages that hold a record or the row of a view. They look as with `--output json`, not as their fields.

use std::collections::BTreeMap;

use quorate_core::{Key, Record, Revision, TypedRecord, Versioned};
use quorate_proto::{
    ConvertError,
    convert::{
        connection::read_with_status,
        name,
        needs::read_units,
        record::{keyed_record, keyed_revisions, resources},
    },
    v1,
};
use serde::{Serialize, Serializer, ser::SerializeMap as _};
use serde_json::json;

use super::write;
use crate::{
    bytes_field,
    changes::serialize_value,
    values::{
        ConnectionRow, PartitionRow, PoolSummaryRow, PoolUse, TenantUse, WorkerRow,
        WorkerSummaryRow, record_value,
    },
};

/// A row in a list, with the revisions of its record.
#[derive(Serialize)]
struct Listed<R> {
    #[serde(flatten)]
    row: R,
    created: Revision,
    modified: Revision,
    version: u64,
}

/// A record of any kind, with its key and revisions.
struct Stored<'a> {
    key: &'a Key,
    created: Revision,
    modified: Revision,
    version: u64,
    session: Option<v1::SessionId>,
    /// `None` if only keys were requested.
    record: Option<&'a Versioned<Record>>,
}

impl<'a> Stored<'a> {
    fn without_value<T>(key: &'a Key, of: &Versioned<T>, session: Option<v1::SessionId>) -> Self {
        let Versioned { created, modified, version, .. } = *of;
        Self { key, created, modified, version, session, record: None }
    }
}

impl Serialize for Stored<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("created", &self.created)?;
        bytes_field::KEY.serialize(&mut map, &self.key.bytes)?;
        map.serialize_entry("kind", self.key.kind.as_str())?;
        map.serialize_entry("modified", &self.modified)?;
        if let Some(id) = self.session {
            map.serialize_entry("session", &format_args!("{}.{}", id.restore, id.revision))?;
        }
        if self.record.is_some() {
            serialize_value(&mut map, bytes_field::VALUE, self.key, self.record)?;
        }
        map.serialize_entry("version", &self.version)?;
        map.end()
    }
}

/// Writes a record of any kind, with key, value and revisions.
pub(super) fn stored(json: &mut Vec<u8>, record: v1::Record) -> Result<(), ConvertError> {
    let session = record.session;
    if record.value.is_none() {
        let (key, revisions) = keyed_revisions(record)?;
        write(json, &Stored::without_value(&key, &revisions, session));
    } else {
        let (key, record) = keyed_record(record)?;
        let stored = Stored::without_value(&key, &record, session);
        write(json, &Stored { record: Some(&record), ..stored });
    }
    Ok(())
}

/// Writes a record in a list of a single kind, with its own fields at the top level.
pub(super) fn listed(json: &mut Vec<u8>, record: v1::Record) -> Result<(), ConvertError> {
    if record.value.is_none() {
        return stored(json, record);
    }
    let state = match &record.value {
        Some(v1::record::Value::Connection(connection)) => connection.state,
        _ => 0,
    };
    let ((key, record), status) = read_with_status(record)?;
    match TypedRecord::new(&key, &record.value) {
        TypedRecord::Partition(Some(id), partition) => {
            write_listed(json, PartitionRow::new(&id, partition), &record);
        }
        TypedRecord::Connection(Some(id), connection) if state != 0 => {
            write_listed(json, ConnectionRow::with(&id, connection, status.as_ref()), &record);
        }
        _ => match record_value(&key, &record.value) {
            fields if fields.is_object() => write_listed(json, fields, &record),
            value => write_listed(json, json!({ "key": key.text(), "value": value }), &record),
        },
    }
    Ok(())
}

pub(super) fn worker(json: &mut Vec<u8>, summary: v1::WorkerSummary) -> Result<(), ConvertError> {
    let (key, record) = keyed_record(summary.worker.unwrap_or_default())?;
    let Record::Worker(worker) = &record.value else {
        return Err(ConvertError::new("worker", "must be a worker"));
    };

    let worker = WorkerRow::new(&key.text(), worker);
    let units = read_units(summary.units, "units")?;
    let row = WorkerSummaryRow::new(worker, units, summary.load_ppm, summary.partitions);
    write_listed(json, row, &record);
    Ok(())
}

pub(super) fn pool(json: &mut Vec<u8>, summary: v1::PoolSummary) -> Result<(), ConvertError> {
    let (key, record) = keyed_record(summary.pool.unwrap_or_default())?;
    let Record::Pool(pool) = &record.value else {
        return Err(ConvertError::new("pool", "must be a pool"));
    };

    let mut tenants = BTreeMap::new();
    for (tenant, v1::TenantUse { granted, allocations }) in summary.tenants {
        let granted = resources(granted, "tenants")?;
        tenants.insert(name(&tenant, "tenants")?, TenantUse { granted, allocations });
    }
    let granted = resources(summary.granted, "granted")?;
    let in_use = PoolUse { granted, grants: summary.grants, waiting: summary.waiting, tenants };
    write_listed(json, PoolSummaryRow::new(&key.text(), pool, &in_use), &record);
    Ok(())
}

fn write_listed(json: &mut Vec<u8>, row: impl Serialize, record: &Versioned<Record>) {
    let Versioned { created, modified, version, .. } = *record;
    write(json, &Listed { row, created, modified, version });
}
