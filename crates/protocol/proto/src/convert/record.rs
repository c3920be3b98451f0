//! Conversions of records and their values.
//!
//! The messages of partitions, connections and connection statuses repeat parts of their key. The
//! key is authoritative, and a message that contradicts it is rejected.

use std::{collections::BTreeMap, sync::Arc};

use quorate_core::{
    Action, DescribedPartitions, Entry, Generation, Key, KeyedRecord, Load, Member, MemberState,
    Name, Network, Owner, OwnerState, Partition, PartitionId, PartitionState, PartitionStatus,
    PlacedProcess, Record, Resources, Revision, Session, TypedRecord, Versioned, Worker,
    WorkerState,
};

use super::{
    ConvertError, Within, access, connection, decode_enum, each, key::record_key, link, name,
    name_or_empty, optional_name, pool, replicas, required,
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
        TypedRecord::Described(_, described) => Value::Described(v1::DescribedPartitions {
            count: described.count,
            shares: described.shares.clone(),
        }),
        TypedRecord::PartitionStatus(_, status) => Value::PartitionStatus(v1::PartitionStatus {
            state: status.state.number(),
            worker: name_or_empty(status.worker.as_ref()),
            error: status.error.clone(),
            failures: status.failures,
        }),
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
        TypedRecord::Action(_, action) => Value::Action(v1::Action {
            subjects: action.subjects.clone(),
            omitted: action.omitted,
            worker: name_or_empty(action.worker.as_ref()),
            detail: action.detail.clone(),
        }),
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
        TypedRecord::Worker(_, worker) => Value::Worker(worker_message(worker)),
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

pub(super) fn placed_message(process: &PlacedProcess) -> v1::PlacedProcess {
    v1::PlacedProcess { id: process.id.as_str().to_owned(), parallelism: process.parallelism }
}

pub(super) fn read_placed(process: v1::PlacedProcess) -> Result<PlacedProcess, ConvertError> {
    Ok(PlacedProcess { id: name(&process.id, "id")?, parallelism: process.parallelism })
}

fn read_action(message: v1::Action) -> Result<Action, ConvertError> {
    let mut action = Action::default();
    action.subjects = message.subjects;
    action.omitted = message.omitted;
    action.worker = optional_name(&message.worker, "worker")?;
    action.detail = message.detail;
    Ok(action)
}

fn read_status(message: v1::PartitionStatus) -> Result<PartitionStatus, ConvertError> {
    let mut status = PartitionStatus::default();
    status.state = decode_enum(message.state, OwnerState::from_number).within("state")?;
    status.worker = optional_name(&message.worker, "worker")?;
    (status.error, status.failures) = (message.error, message.failures);
    Ok(status)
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
        Value::Throughput(throughput) => {
            Record::Throughput(Arc::new(throughput.try_into().within("throughput")?))
        }
        Value::Set(set) => Record::Set(Arc::new(set.try_into().within("set")?)),
        Value::PartitionNeeds(own) => {
            Record::PartitionNeeds(Arc::new(own.try_into().within("partition_needs")?))
        }
        Value::Edge(edge) => Record::Edge(Arc::new(link::read_edge(&edge))),
        Value::Holding(holding) => Record::Holding(Arc::new(holding.try_into().within("holding")?)),
        Value::Described(v1::DescribedPartitions { count, shares }) => {
            Record::Described(Arc::new(DescribedPartitions { count, shares }))
        }
        Value::PartitionStatus(status) => {
            Record::PartitionStatus(Arc::new(read_status(status).within("partition_status")?))
        }
        Value::AllocationStatus(it) => {
            Record::AllocationStatus(Arc::new(it.try_into().within("allocation_status")?))
        }
        Value::PoolUnits(it) => Record::PoolUnits(Arc::new(it.try_into().within("pool_units")?)),
        Value::Replicas(it) => Record::Replicas(Arc::new(replicas::read(it).within("replicas")?)),
        Value::Route(it) => Record::Route(Arc::new(it.try_into().within("route")?)),
        Value::Grant(it) => Record::Grant(Arc::new(it.try_into().within("grant")?)),
        Value::Path(it) => Record::Path(Arc::new(it.try_into().within("path")?)),
        Value::Link(it) => Record::Link(Arc::new(link::read(key, it).within("link")?)),
        Value::Member(member) => Record::Member(Arc::new(Member {
            peer: member.peer_address,
            client: member.client_address,
            state: if member.active { MemberState::Active } else { MemberState::Removed },
        })),
        Value::Action(it) => Record::Action(Arc::new(read_action(it).within("action")?)),
        Value::Alert(alert) => Record::Alert(Arc::new(alert.try_into().within("alert")?)),
        Value::Role(role) => Record::Role(Arc::new(role.try_into().within("role")?)),
        Value::Account(account) => Record::Account(Arc::new(account.try_into().within("account")?)),
        Value::Worker(worker) => Record::Worker(Arc::new(worker.try_into().within("worker")?)),
        Value::Network(network) => Record::Network(Arc::new(network.try_into().within("network")?)),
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
        Value::Pool(pool) => Record::Pool(Arc::new(pool.try_into().within("pool")?)),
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

fn worker_message(worker: &Worker) -> v1::Worker {
    v1::Worker {
        address: worker.address.clone(),
        capacity: Some((&worker.capacity).into()),
        labels: worker.labels.clone(),
        state: worker.state.number(),
        session: worker.session.map(Into::into),
    }
}

impl TryFrom<v1::Worker> for Worker {
    type Error = ConvertError;

    fn try_from(worker: v1::Worker) -> Result<Self, ConvertError> {
        let state = decode_enum(worker.state, WorkerState::from_number).within("state")?;
        Ok(Self {
            address: worker.address,
            capacity: resources(worker.capacity, "capacity")?,
            labels: worker.labels.into_iter().collect::<BTreeMap<_, _>>(),
            state,
            session: worker.session.map(Into::into),
        })
    }
}

impl From<&Network> for v1::Network {
    fn from(network: &Network) -> Self {
        Self { spec: Some((&network.spec).into()), generation: network.generation.get() }
    }
}

impl TryFrom<v1::Network> for Network {
    type Error = ConvertError;

    fn try_from(network: v1::Network) -> Result<Self, ConvertError> {
        let spec = required(network.spec, "spec")?.try_into().within("spec")?;
        Ok(Self { spec, generation: Generation(network.generation) })
    }
}

fn partition_message(id: &PartitionId, partition: &Partition) -> v1::Partition {
    let owner = partition.owner.as_ref();
    v1::Partition {
        network: id.network.as_str().to_owned(),
        index: id.number().unwrap_or(0),
        processes: partition.processes.iter().map(placed_message).collect(),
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
        processes: each(message.processes, "processes", read_placed)?,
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
