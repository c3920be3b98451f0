//! Converts the messages that hold a record or the row of a view. They look as with `--output json`, not as their fields.

use std::collections::BTreeMap;

use quorate_core::{Key, Name, PoolPolicy, Record, Revision, Versioned};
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
use serde_json::{Map, Value, json};

use super::write;
use crate::{
    bytes_field,
    changes::serialize_value,
    values::{
        ConnectionRow, PoolRow, PoolUse, TenantUse, WorkerRow, partition::PartitionValue,
        record_value,
    },
};

type Object = Map<String, Value>;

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
    if let Record::Partition(partition) = &record.value
        && let Some(id) = key.as_partition()
    {
        write(json, &PartitionValue::new(&id, partition).with_revisions(&record));
        return Ok(());
    }

    let fields = match (&record.value, key.as_connection()) {
        (Record::Connection(connection), Some(id)) if state != 0 => {
            json!(ConnectionRow::with(&id, connection, status.as_ref()))
        }
        (value, _) => record_value(&key, value),
    };
    write(json, &merged(fields, &key, &record));
    Ok(())
}

/// Adds a record's revisions to its fields. A value that is not an object is wrapped together with
/// its key.
fn merged<T>(fields: Value, key: &Key, record: &Versioned<T>) -> Value {
    let object = match fields {
        Value::Object(object) => object,
        other => [("key".to_owned(), key.text().into()), ("value".to_owned(), other)]
            .into_iter()
            .collect(),
    };
    with_revisions(object, record).into()
}

fn with_revisions<T>(mut object: Object, record: &Versioned<T>) -> Object {
    for (name, number) in [
        ("created", record.created.get()),
        ("modified", record.modified.get()),
        ("version", record.version),
    ] {
        object.insert(name.to_owned(), number.into());
    }
    object
}

pub(super) fn worker(summary: v1::WorkerSummary) -> Result<Value, ConvertError> {
    let (key, record) = keyed_record(summary.worker.unwrap_or_default())?;
    let name = name(&key.text(), "worker")?;
    let fields = match &record.value {
        Record::Worker(worker) => {
            let row = WorkerRow::new(&name, worker, summary.load_ppm, summary.partitions);
            json!(WorkerRow { units: read_units(summary.units, "units")?, ..row })
        }
        other => record_value(&key, other),
    };
    Ok(merged(fields, &key, &record))
}

pub(super) fn pool(summary: v1::PoolSummary) -> Result<Value, ConvertError> {
    let (key, record) = keyed_record(summary.pool.unwrap_or_default())?;
    let pool_name = name(&key.text(), "pool")?;
    let Record::Pool(pool) = &record.value else { return Ok(record_value(&key, &record.value)) };
    let tenant = |(text, tenant): (String, v1::TenantUse)| {
        let granted = resources(tenant.granted, "tenants")?;
        Ok((name(&text, "tenants")?, TenantUse { granted, allocations: tenant.allocations }))
    };
    let in_use = PoolUse {
        granted: resources(summary.granted, "granted")?,
        grants: summary.grants,
        waiting: summary.waiting,
        tenants: summary
            .tenants
            .into_iter()
            .map(tenant)
            .collect::<Result<BTreeMap<Name, _>, ConvertError>>()?,
    };
    let mut fields = json!(PoolRow::new(&pool_name, pool, &in_use));
    let PoolPolicy { grace_ms, starving_after_ms, idle_timeout_ms } = pool.policy;
    for (name, number) in [
        ("grace_ms", grace_ms),
        ("starving_after_ms", starving_after_ms),
        ("idle_timeout_ms", idle_timeout_ms),
    ] {
        fields[name] = number.into();
    }
    Ok(merged(fields, &key, &record))
}
