//! Converts response messages to JSON.
//!
//! A response's header is flattened into its other fields, like `revision` with `--output json`.
//! Unset fields are null, and a oneof shows only the variant that is set.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, FieldDescriptor, Kind, MapKey, ReflectMessage as _,
    Value as Field,
};
use quorate_core::{Key, Name, PoolPolicy, Record, Versioned};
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
use serde_json::{Map, Value, json};

use super::{
    event::resume_token,
    shape::{Shape, enum_prefix, is_hex},
};
use crate::{
    bytes_field::BASE64_SUFFIX,
    changes::Shown,
    values::{ConnectionRow, PoolRow, PoolUse, TenantUse, WorkerRow, record_value, view},
};

type Object = Map<String, Value>;

/// Converts a message to JSON.
pub(super) fn message(message: &DynamicMessage) -> Result<Value, ConvertError> {
    let descriptor = message.descriptor();
    match Shape::of(&descriptor) {
        Shape::Id => {
            let id: v1::SessionId = typed(message)?;
            return Ok(format!("{}.{}", id.restore, id.revision).into());
        }
        Shape::Amounts => return field(message, "amounts"),
        Shape::Names => return field(message, "names"),
        Shape::AmountsOrNames => return amounts_or_names(message),
        Shape::Document => {
            let document = serde_json::from_str(&typed::<v1::NetworkOptions>(message)?.json);
            return document.map_err(|error| ConvertError::new("", error.to_string()));
        }
        Shape::Resume => return Ok(resume_token(&typed(message)?).into()),
        Shape::Fields | Shape::Key | Shape::Selector => {}
    }
    match descriptor.name() {
        "Record" => listed(typed(message)?),
        "WorkerSummary" => worker(typed(message)?),
        "PoolSummary" => pool(typed(message)?),
        "Route" => Ok(view::route(&typed::<v1::Route>(message)?.try_into()?)),
        "Grant" => Ok(view::grant(&typed::<v1::Grant>(message)?.try_into()?)),
        "Path" => Ok(view::path(&typed::<v1::Path>(message)?.try_into()?)),
        "OwnedShard" => owned_shard(message),
        _ => fields(message),
    }
}

fn amounts_or_names(message: &DynamicMessage) -> Result<Value, ConvertError> {
    let resources: v1::WorkerResources = typed(message)?;
    let amounts = resources.amounts.into_iter().map(|(name, amount)| (name, json!(amount)));
    let units = resources.units.into_iter().map(|(name, units)| (name, json!(units.names)));
    Ok(amounts.chain(units).collect::<Object>().into())
}

/// A shard has either a name or a number, and 0 would look like a number.
fn owned_shard(message: &DynamicMessage) -> Result<Value, ConvertError> {
    let mut shard = fields(message)?;
    let unset: &[&str] = if shard["name"] == "" { &["name"] } else { &["shard", "shard_count"] };
    for name in unset {
        shard[*name] = Value::Null;
    }
    Ok(shard)
}

fn field(message: &DynamicMessage, name: &str) -> Result<Value, ConvertError> {
    match message.descriptor().get_field_by_name(name) {
        Some(field) => value(&field, &message.get_field(&field)),
        None => Err(ConvertError::new(name, "there is no such field")),
    }
}

fn fields(message: &DynamicMessage) -> Result<Value, ConvertError> {
    let mut object = Object::new();
    let descriptor = message.descriptor();
    let is_of_store = descriptor.parent_file().name() == "quorate/v1/store.proto";
    for field in descriptor.fields() {
        let (name, is_set) = (field.name(), message.has_field(&field));
        let choice = field.containing_oneof();
        if !is_set && choice.is_some_and(|choice| !choice.is_synthetic()) {
            continue;
        }
        let found = message.get_field(&field);
        match (field.kind(), &*found) {
            _ if !is_set && field.supports_presence() => {
                drop(object.insert(name.to_owned(), Value::Null))
            }
            (Kind::Bytes, Field::Bytes(bytes)) => drop(insert_bytes(&mut object, name, bytes)),
            (_, Field::Message(header)) if name == "header" => match fields(header)? {
                Value::Object(header) => object.extend(header),
                other => drop(object.insert(name.to_owned(), other)),
            },
            (Kind::Message(kind), records) if is_of_store && kind.name() == "Record" => {
                object.insert(name.to_owned(), stored(records)?);
            }
            (_, found) => {
                let found = value(&field, found).map_err(|error| error.within(name))?;
                object.insert(name.to_owned(), found);
            }
        }
    }
    Ok(object.into())
}

fn value(field: &FieldDescriptor, found: &Field) -> Result<Value, ConvertError> {
    let kind = field.kind();
    Ok(match found {
        Field::List(all) => {
            all.iter().map(|one| single(field.name(), &kind, one)).collect::<Result<_, _>>()?
        }
        Field::Map(all) => {
            let Kind::Message(entry) = kind else { return Ok(Value::Null) };
            let kind = entry.map_entry_value_field().kind();
            let one = |(key, one): (&MapKey, &Field)| {
                Ok((map_key(key), single(field.name(), &kind, one)?))
            };
            all.iter().map(one).collect::<Result<Object, ConvertError>>()?.into()
        }
        found => single(field.name(), &kind, found)?,
    })
}

fn single(name: &str, kind: &Kind, found: &Field) -> Result<Value, ConvertError> {
    Ok(match (found, kind) {
        (Field::U64(number), _) if is_hex(name) => format!("{number:016x}").into(),
        (Field::Bool(yes), _) => (*yes).into(),
        (Field::I32(number), _) => (*number).into(),
        (Field::I64(number), _) => (*number).into(),
        (Field::U32(number), _) => (*number).into(),
        (Field::U64(number), _) => (*number).into(),
        (Field::F32(number), _) => (*number).into(),
        (Field::F64(number), _) => (*number).into(),
        (Field::String(text), _) => text.as_str().into(),
        (Field::Bytes(bytes), _) => String::from_utf8_lossy(bytes).into(),
        (Field::EnumNumber(number), Kind::Enum(descriptor)) => enum_value(descriptor, *number),
        (Field::Message(inner), _) => message(inner)?,
        (Field::EnumNumber(_) | Field::List(_) | Field::Map(_), _) => Value::Null,
    })
}

/// Converts an enum value, such as `EVENT_TYPE_SNAPSHOT_END` to `snapshot_end`. An unspecified
/// value becomes null, and an unknown one stays a number.
fn enum_value(descriptor: &EnumDescriptor, number: i32) -> Value {
    let Some(found) = descriptor.get_value(number) else { return number.into() };
    let name = found.name().to_owned();
    let word = name.strip_prefix(&enum_prefix(descriptor)).unwrap_or(&name).to_lowercase();
    if word == "unspecified" { Value::Null } else { word.into() }
}

fn map_key(key: &MapKey) -> String {
    match key {
        MapKey::Bool(key) => key.to_string(),
        MapKey::I32(key) => key.to_string(),
        MapKey::I64(key) => key.to_string(),
        MapKey::U32(key) => key.to_string(),
        MapKey::U64(key) => key.to_string(),
        MapKey::String(key) => key.clone(),
    }
}

fn insert_bytes(object: &mut Object, name: &str, bytes: &[u8]) -> Option<Value> {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.to_owned(), text.into()),
        Err(_) => {
            object.insert(name.to_owned() + BASE64_SUFFIX, BASE64_STANDARD.encode(bytes).into())
        }
    }
}

/// Converts store records of any kind, with key, value and revisions.
fn stored(found: &Field) -> Result<Value, ConvertError> {
    match found {
        Field::List(all) => all.iter().map(stored).collect(),
        Field::Message(record) => stored_record(typed(record)?),
        _ => Ok(Value::Null),
    }
}

fn stored_record(record: v1::Record) -> Result<Value, ConvertError> {
    let session = record.session.map(|id| format!("{}.{}", id.restore, id.revision));
    let (mut object, (key, revisions)) = match record.value {
        // Only keys were requested.
        None => (Object::new(), keyed_revisions(record)?),
        Some(_) => {
            let (key, record) = keyed_record(record)?;
            let shown = json!(Shown::record(&key, &record));
            let Value::Object(mut object) = shown else { return Ok(shown) };
            for name in ["op", "previous", "created"] {
                object.remove(name);
            }
            let Versioned { created, modified, version, .. } = *record;
            (object, (key, Versioned { created, modified, version, value: () }))
        }
    };
    object.insert("kind".to_owned(), key.kind.as_str().into());
    insert_bytes(&mut object, "key", &key.bytes);
    if let Some(session) = session {
        object.insert("session".to_owned(), session.into());
    }
    Ok(with_revisions(object, &revisions).into())
}

/// Converts a record in a list of a single kind, with its own fields at the top level.
fn listed(record: v1::Record) -> Result<Value, ConvertError> {
    if record.value.is_none() {
        return stored_record(record);
    }
    let state = match &record.value {
        Some(v1::record::Value::Connection(connection)) => connection.state,
        _ => 0,
    };
    let ((key, record), status) = read_with_status(record)?;
    let fields = match (&record.value, key.as_connection()) {
        (Record::Connection(connection), Some(id)) if state != 0 => {
            json!(ConnectionRow::with(&id, connection, status.as_ref()))
        }
        (value, _) => record_value(&key, value),
    };
    Ok(merged(fields, &key, &record))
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

fn worker(summary: v1::WorkerSummary) -> Result<Value, ConvertError> {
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

fn pool(summary: v1::PoolSummary) -> Result<Value, ConvertError> {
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

fn typed<T: prost::Message + Default>(message: &DynamicMessage) -> Result<T, ConvertError> {
    message.transcode_to().map_err(|error| ConvertError::new("", error.to_string()))
}
