//! Conversions of records and their values.
//!
//! The messages of partitions, connections and connection statuses repeat parts of their key. The
//! key is authoritative, and a message that contradicts it is rejected.

use std::sync::Arc;

use quorate_core::{
    Action, DescribedPartitions, Entry, Key, KeyedRecord, Load, Member, MemberState, Name, Network,
    Owner, Partition, PartitionId, PartitionState, PartitionStatus, PlacedProcess, Record,
    Resources, Revision, Session, TypedRecord, Versioned, Worker,
};

use super::{
    ConvertError, Within, access, connection, decode_enum, each, fields::fields, key::record_key,
    link, name, name_or_empty, optional_name, pool, replicas, required,
};
use crate::v1;

/// Encodes a record.
#[must_use]
pub fn record(key: &Key, record: &Versioned<Record>) -> v1::Record {
    v1::Record {
        key: Some(key.clone().into()),
        created: record.created.get(),
        modified: record.modified.get(),
        version: record.version,
        session: bound_to(&record.value),
        value: Some(value(key, &record.value)),
    }
}

/// Encodes a record without its value, for keys-only responses.
#[must_use]
pub fn record_without_value(key: &Key, record: &Versioned<Record>) -> v1::Record {
    v1::Record {
        key: Some(key.clone().into()),
        created: record.created.get(),
        modified: record.modified.get(),
        version: record.version,
        session: bound_to(&record.value),
        value: None,
    }
}

/// Returns the session that an entry is bound to. Other records carry their session in their value.
fn bound_to(record: &Record) -> Option<v1::SessionId> {
    match record {
        Record::Entry(entry) => entry.session.map(Into::into),
        _ => None,
    }
}

/// Encodes a list of records.
#[must_use]
pub fn records(records: &[KeyedRecord]) -> Vec<v1::Record> {
    records.iter().map(|(key, versioned)| record(key, versioned)).collect()
}

/// Decodes a record, whose value is required.
///
/// # Errors
/// [`ConvertError`] if a field is missing or invalid.
pub fn keyed_record(message: v1::Record) -> Result<KeyedRecord, ConvertError> {
    let key = record_key(message.key)?;
    let value = required(message.value, "value")?;
    let versioned = Versioned {
        created: Revision(message.created),
        modified: Revision(message.modified),
        version: message.version,
        value: read_value(&key, message.session, value)?,
    };
    Ok((key, Arc::new(versioned)))
}

/// Decodes a list of records. An error names `field` and the index of the record.
///
/// # Errors
/// [`ConvertError`] if a field is missing or invalid.
pub fn keyed_records(
    messages: Vec<v1::Record>,
    field: &str,
) -> Result<Vec<KeyedRecord>, ConvertError> {
    each(messages, field, keyed_record)
}

/// Decodes only the key, revisions and version of a record, which needs no value.
///
/// # Errors
/// [`ConvertError`] if the key is missing or invalid.
pub fn keyed_revisions(message: v1::Record) -> Result<(Key, Versioned<()>), ConvertError> {
    let key = record_key(message.key)?;
    let versioned = Versioned {
        created: Revision(message.created),
        modified: Revision(message.modified),
        version: message.version,
        value: (),
    };
    Ok((key, versioned))
}

fn value(key: &Key, record: &Record) -> v1::record::Value {
    use v1::record::Value;
    // Placeholder: callers never see records of internal kinds, and every stored partition has a
    // valid id.
    let none = || Value::Entry(bytes::Bytes::new());
    match TypedRecord::new(key, record) {
        TypedRecord::Entry(_, entry) => Value::Entry(entry.value.clone()),
        TypedRecord::Session(_, session) => Value::SessionValue(v1::Session {
            ttl_ms: session.ttl_ms,
            label: session.own_label().to_owned(),
            account: session.account().unwrap_or_default().to_owned(),
        }),
        TypedRecord::Load(_, load) => Value::Load(v1::Load { load_ppm: load.load_ppm }),
        TypedRecord::Throughput(_, throughput) => Value::Throughput(throughput.into()),
        TypedRecord::Set(_, set) => Value::Set(set.into()),
        TypedRecord::PartitionNeeds(_, own) => Value::PartitionNeeds(own.into()),
        TypedRecord::Edge(id, edge) => {
            id.map_or_else(none, |id| Value::Edge(link::edge_message(&id, edge)))
        }
        TypedRecord::Holding(_, holding) => Value::Holding(holding.into()),
        TypedRecord::Described(_, described) => Value::Described(described.into()),
        TypedRecord::PartitionStatus(_, status) => Value::PartitionStatus(status.into()),
        TypedRecord::AllocationStatus(_, status) => Value::AllocationStatus(status.into()),
        TypedRecord::PoolUnits(_, pool) => Value::PoolUnits(pool.into()),
        TypedRecord::Replicas(_, it) => Value::Replicas(replicas::message(it)),
        TypedRecord::Route(_, it) => Value::Route(it.into()),
        TypedRecord::Grant(_, it) => Value::Grant(it.into()),
        TypedRecord::Path(_, it) => Value::Path(it.into()),
        TypedRecord::Link(id, it) => id.map_or_else(none, |id| Value::Link(link::message(&id, it))),
        TypedRecord::Member(_, member) => Value::Member(v1::MemberRecord {
            peer_address: member.peer.clone(),
            client_address: member.client.clone(),
            active: member.state == MemberState::Active,
        }),
        TypedRecord::Action(_, action) => Value::Action(action.into()),
        TypedRecord::Alert(_, alert) => Value::Alert(alert.into()),
        TypedRecord::Role(_, role) => Value::Role(role.into()),
        TypedRecord::Account(_, account) => Value::Account(account.into()),
        TypedRecord::Window(..)
        | TypedRecord::Reply(..)
        | TypedRecord::Deletions(..)
        | TypedRecord::Expiry(..)
        | TypedRecord::LastSwitch(..)
        | TypedRecord::ProvisionalId(..)
        | TypedRecord::LastWrite(..)
        | TypedRecord::Quota(..)
        | TypedRecord::Policy(..) => none(),
        TypedRecord::Worker(_, worker) => Value::Worker(worker.into()),
        TypedRecord::Network(_, network) => Value::Network(network.into()),
        TypedRecord::Partition(id, partition) => {
            id.map_or_else(none, |id| Value::Partition(partition_message(&id, partition)))
        }
        TypedRecord::Connection(id, connection) => {
            id.map_or_else(none, |id| Value::Connection(connection::message(&id, connection)))
        }
        TypedRecord::Setting(_, text) => Value::Setting(text.to_owned()),
        TypedRecord::ConnectionStatus(id, status) => id.map_or_else(none, |id| {
            Value::ConnectionStatus(connection::status_message(&id, status))
        }),
        TypedRecord::Pool(_, pool) => Value::Pool(pool.into()),
        TypedRecord::Allocation(id, allocation) => {
            id.map_or_else(none, |id| Value::Allocation(pool::allocation_message(&id, allocation)))
        }
    }
}

fields!(PlacedProcess = v1::PlacedProcess { id, parallelism });
fields!(Action = v1::Action { subjects, omitted, worker, detail, .. });
fields!(PartitionStatus = v1::PartitionStatus { state, worker, error, failures, .. });
fields!(DescribedPartitions = v1::DescribedPartitions { count, shares });

/// Decodes the value of a record, which the record shares.
fn shared<M, T>(message: M, field: &str) -> Result<Arc<T>, ConvertError>
where
    T: TryFrom<M, Error = ConvertError>,
{
    T::try_from(message).map(Arc::new).within(field)
}

fn read_value(
    key: &Key,
    session: Option<v1::SessionId>,
    value: v1::record::Value,
) -> Result<Record, ConvertError> {
    use v1::record::Value;
    let record = match value {
        Value::Entry(value) => Record::Entry(Entry { value, session: session.map(Into::into) }),
        Value::SessionValue(session) => {
            let read = Session { ttl_ms: session.ttl_ms, label: session.label.into() };
            let who = access::attribution(&session.account);
            Record::Session(who.map_or(read.clone(), |who| read.by(&who)))
        }
        Value::Load(load) => Record::Load(Load { load_ppm: load.load_ppm }),
        Value::Throughput(throughput) => Record::Throughput(shared(throughput, "throughput")?),
        Value::Set(set) => Record::Set(shared(set, "set")?),
        Value::PartitionNeeds(own) => Record::PartitionNeeds(shared(own, "partition_needs")?),
        Value::Edge(edge) => Record::Edge(Arc::new(link::read_edge(&edge))),
        Value::Holding(holding) => Record::Holding(shared(holding, "holding")?),
        Value::Described(it) => Record::Described(shared(it, "described")?),
        Value::PartitionStatus(status) => {
            Record::PartitionStatus(shared(status, "partition_status")?)
        }
        Value::AllocationStatus(it) => Record::AllocationStatus(shared(it, "allocation_status")?),
        Value::PoolUnits(it) => Record::PoolUnits(shared(it, "pool_units")?),
        Value::Replicas(it) => Record::Replicas(Arc::new(replicas::read(it).within("replicas")?)),
        Value::Route(it) => Record::Route(shared(it, "route")?),
        Value::Grant(it) => Record::Grant(shared(it, "grant")?),
        Value::Path(it) => Record::Path(shared(it, "path")?),
        Value::Link(it) => Record::Link(Arc::new(link::read(key, it).within("link")?)),
        Value::Member(member) => Record::Member(Arc::new(Member {
            peer: member.peer_address,
            client: member.client_address,
            state: if member.active { MemberState::Active } else { MemberState::Removed },
        })),
        Value::Action(it) => Record::Action(shared(it, "action")?),
        Value::Alert(alert) => Record::Alert(shared(alert, "alert")?),
        Value::Role(role) => Record::Role(shared(role, "role")?),
        Value::Account(account) => Record::Account(shared(account, "account")?),
        Value::Worker(worker) => Record::Worker(shared(worker, "worker")?),
        Value::Network(network) => Record::Network(shared(network, "network")?),
        Value::Partition(partition) => {
            Record::Partition(Arc::new(read_partition(key, partition).within("partition")?))
        }
        Value::Connection(connection) => {
            Record::Connection(Arc::new(connection::read(key, &connection).within("connection")?))
        }
        Value::Setting(text) => Record::Setting(text.into()),
        Value::ConnectionStatus(status) => {
            let status = connection::read_status(key, status).within("connection_status")?;
            Record::ConnectionStatus(Arc::new(status))
        }
        Value::Pool(pool) => Record::Pool(shared(pool, "pool")?),
        Value::Allocation(allocation) => Record::Allocation(Arc::new(
            pool::read_allocation(key, allocation).within("allocation")?,
        )),
    };
    if record.kind() == key.kind {
        Ok(record)
    } else {
        let rule = format!("found a {}, but the key is of kind {}", record.kind(), key.kind);
        Err(ConvertError::new("value", rule))
    }
}

impl From<&Resources> for v1::Resources {
    fn from(resources: &Resources) -> Self {
        let amounts =
            resources.iter().map(|(name, amount)| (name.as_str().to_owned(), amount)).collect();
        Self { amounts }
    }
}

impl TryFrom<v1::Resources> for Resources {
    type Error = ConvertError;

    fn try_from(resources: v1::Resources) -> Result<Self, ConvertError> {
        let read = |(text, amount): (String, u64)| {
            let field = || format!("amounts[{}]", text.chars().take(64).collect::<String>());
            let name = Name::new(&text).map_err(|_| {
                ConvertError::new(field(), format!("the name must match {}", Name::PATTERN))
            })?;
            Ok((name, amount))
        };
        resources.amounts.into_iter().map(read).collect()
    }
}

/// Decodes optional resources. Absent means 0 of every resource.
///
/// # Errors
/// [`ConvertError`] if a resource name is invalid.
pub fn resources(message: Option<v1::Resources>, field: &str) -> Result<Resources, ConvertError> {
    message.map_or_else(|| Ok(Resources::default()), Resources::try_from).within(field)
}

fields!(Worker = v1::Worker { address, capacity, labels, state, session });

fields!(Network = v1::Network { spec, generation });

fn partition_message(id: &PartitionId, partition: &Partition) -> v1::Partition {
    let owner = partition.owner.as_ref();
    v1::Partition {
        network: id.network.as_str().to_owned(),
        index: id.number().unwrap_or(0),
        processes: partition.processes.iter().map(Into::into).collect(),
        demand: Some((&partition.demand).into()),
        load_ppm: partition.load_ppm,
        owner: owner.map(|owner| owner.worker.as_str().to_owned()).unwrap_or_default(),
        epoch: partition.epoch.map(Into::into),
        token: partition.epoch.map_or(0, |epoch| epoch.token()),
        state: partition.state.number(),
        owner_session: owner.map(|owner| owner.session.into()),
        target: name_or_empty(partition.target.as_ref()),
        requires: partition.requires.clone(),
        apart: partition.apart.iter().map(|group| group.as_str().to_owned()).collect(),
    }
}

fn read_partition(key: &Key, message: v1::Partition) -> Result<Partition, ConvertError> {
    let id = key
        .as_partition()
        .ok_or_else(|| ConvertError::new("", "the key is not a partition id such as net/0"))?;
    if message.network != id.network.as_str() || message.index != id.number().unwrap_or(0) {
        return Err(ConvertError::new("network", format!("does not match the key {id}")));
    }
    let state = decode_enum(message.state, PartitionState::from_number).within("state")?;
    let owner = match (optional_name(&message.owner, "owner")?, message.owner_session) {
        (Some(worker), Some(session)) => Some(Owner { worker, session: session.into() }),
        (None, None) => None,
        _ => return Err(ConvertError::new("owner_session", "must be set if and only if owner is")),
    };
    Ok(Partition {
        processes: each(message.processes, "processes", TryInto::try_into)?,
        demand: resources(message.demand, "demand")?,
        load_ppm: message.load_ppm,
        owner,
        epoch: message.epoch.map(Into::into),
        state,
        target: optional_name(&message.target, "target")?,
        requires: message.requires,
        apart: each(message.apart, "apart", |group| name(&group, ""))?.into_iter().collect(),
    })
}
