//! The accounted size of records and changes in bytes, for limits and for the history's budget.
//! [`crate::store::kind`] assigns a size function to each kind.
//!
//! Invariant: sizes are computed from lengths alone, so every replica gets the same result. They
//! estimate memory use, with fixed overheads around the data.

use std::{collections::BTreeMap, iter};

use crate::{
    Holding, PartitionNeeds, Set,
    access::{Account, Role},
    allocations::{
        grant::{AllocationStatus, Units},
        pool::{Allocation, AllocationState, Holder, Pool},
    },
    base::{
        id::SessionId,
        key::{AllocationId, Key, Kind},
        name::Name,
        resources::Resources,
    },
    connections::{
        connection::{CONNECTION_ERROR_BYTES_MAX, Connection},
        link::Link,
    },
    dataflow::throughput::{ProcessThroughput, Throughput},
    registry::standbys::Replicas,
    store::{
        record::{KeptReply, Member, NetworkSpec, Partition, Process, ProcessEdge, Record, Worker},
        reply::{KeyedRecord, OperationReply, Outcome, Reply},
    },
    streams::{
        event::{Change, Event},
        view::{Endpoint, Grant, Path, Route},
    },
};

/// The overhead of one change: the change itself, its map entry, its record's revisions.
const CHANGE_OVERHEAD: u64 = 256;
/// The overhead of one event.
const EVENT_OVERHEAD: u64 = 128;
/// The overhead of one list element within a record.
const ELEMENT_OVERHEAD: u64 = 32;

/// Returns the size of an event with its changes.
pub(crate) fn event(event: &Event) -> u64 {
    let origin = len(event.origin.label.as_bytes()) + len(event.origin.reason.as_bytes());
    EVENT_OVERHEAD + origin + event.changes.iter().map(change).sum::<u64>()
}

/// Returns the size of a change, including the record before and after.
pub(crate) fn change(change: &Change) -> u64 {
    let records = [&change.previous, &change.current];
    let values = records.into_iter().flatten().map(|versioned| versioned.value.size());
    CHANGE_OVERHEAD + len(&change.key.bytes) + values.sum::<u64>()
}

/// Returns the size of the change that releases a session-bound record. Never less than the actual
/// [`change`], because a partition may get a move target in the meantime without being charged.
pub(crate) fn release_size(key: &Key, value: &Record) -> u64 {
    match value {
        // The entry is deleted.
        Record::Entry(_) => CHANGE_OVERHEAD + len(&key.bytes) + value.size(),
        Record::Partition(partition) => match &partition.owner {
            Some(owner) => release_size_of_partition(key, partition, &owner.worker),
            None => 0,
        },
        Record::Allocation(value) => release_size_of_allocation(key, value),
        // The record stays, without its session.
        _ => CHANGE_OVERHEAD + len(&key.bytes) + 2 * value.size(),
    }
}

/// Returns the size of the change that ends `owner`'s ownership of a partition.
pub(crate) fn release_size_of_partition(key: &Key, value: &Partition, owner: &Name) -> u64 {
    let names = len(owner.as_bytes()) + 2 * Name::LEN_MAX as u64;
    CHANGE_OVERHEAD + len(&key.bytes) + names + 2 * partition(value)
}

/// Returns an upper bound on the size of deleting the status of any connection in this network.
pub(crate) fn release_size_of_connection(network: &Name) -> u64 {
    // Two partitions' ids: `net/0->net/1`, with up to ten digits each.
    let key = 2 * (len(network.as_bytes()) + 1 + 10) + 2;
    CHANGE_OVERHEAD + key + CONNECTION_ERROR_BYTES_MAX as u64
}

/// Returns the size of the change that deletes a network's record, or turns a partition into a
/// tombstone.
pub(crate) fn removal(key: &Key, value: &Record) -> u64 {
    let records = if key.kind == Kind::Partition { 2 } else { 1 };
    CHANGE_OVERHEAD + len(&key.bytes) + records * value.size()
}

/// Returns the size of the change that deletes a partition's observed load.
pub(crate) fn removal_of_load(partition: &Key) -> u64 {
    CHANGE_OVERHEAD + len(&partition.bytes)
}

/// Returns the size of a record with its key in a response.
pub(crate) fn keyed(key: &Key, value: &Record) -> u64 {
    ELEMENT_OVERHEAD + len(&key.bytes) + value.size()
}

pub(crate) fn worker(worker: &Worker) -> u64 {
    len(worker.address.as_bytes()) + resources(&worker.capacity) + labels(&worker.labels)
}

pub(crate) fn connection(connection: &Connection) -> u64 {
    connection.edges.iter().map(edge).sum()
}

pub(crate) fn link(link: &Link) -> u64 {
    let ends = [&link.from, &link.to].into_iter();
    ends.map(|end| ELEMENT_OVERHEAD + len(end.address.as_bytes()) + len(end.error.as_bytes())).sum()
}

pub(crate) fn replicas(replicas: &Replicas) -> u64 {
    let names =
        replicas.workers().chain(replicas.processes.iter().map(|it| &it.id)).map(Name::as_str);
    let texts =
        replicas.standbys.iter().map(|it| &it.address).chain([&replicas.address, &replicas.error]);
    names.chain(texts.map(String::as_str)).map(|it| 32 + len(it.as_bytes())).sum()
}

/// Rows are not stored, so their sizes only cut a snapshot into messages.
pub(crate) fn route(route: &Route) -> u64 {
    let standbys = route.standbys.iter().flat_map(|it| [it.worker.as_str(), it.address.as_str()]);
    let texts = standbys.chain([route.error.as_str(), route.standby_error.as_str()]);
    // A message has the name in both ids, and by itself.
    let names = if route.is_named { 3 * len(route.partition.name().as_bytes()) } else { 0 };
    names
        + units(&route.units)
        + texts.map(|it| len(it.as_bytes())).chain(route.owner.iter().map(endpoint)).sum::<u64>()
}

pub(crate) fn grant(grant: &Grant) -> u64 {
    allocation(&grant.allocation)
        + allocation_status(&grant.status)
        + len(grant.holder_label.as_bytes())
}

pub(crate) fn path(path: &Path) -> u64 {
    path.sender.iter().chain(&path.receiver).map(endpoint).sum::<u64>() + len(path.error.as_bytes())
}

fn endpoint(endpoint: &Endpoint) -> u64 {
    len(endpoint.worker.as_bytes()) + len(endpoint.address.as_bytes())
}

pub(crate) fn member(member: &Member) -> u64 {
    len(member.peer.as_bytes()) + len(member.client.as_bytes())
}

/// Returns the size of a cached reply, as counted against `session_reply_bytes_max`.
pub(crate) fn kept(reply: &KeptReply) -> u64 {
    outcome(&reply.outcome)
}

/// Returns the size of a cached outcome.
pub(crate) fn outcome(outcome: &Outcome) -> u64 {
    let keyed = |(key, record): &KeyedRecord| keyed(key, &record.value);
    let result = match &outcome.result {
        Ok(Reply::Transaction(reply)) => reply
            .results
            .iter()
            .map(|result| {
                ELEMENT_OVERHEAD
                    + match result {
                        OperationReply::Get { records, .. } => {
                            records.iter().map(keyed).sum::<u64>()
                        }
                        OperationReply::Put { previous } => {
                            previous.iter().map(|record| record.value.size()).sum()
                        }
                        OperationReply::Delete { previous, .. } => previous.iter().map(keyed).sum(),
                    }
            })
            .sum(),
        Ok(_) => 0,
        Err(rejection) => {
            len(rejection.field.as_bytes())
                + len(rejection.rule.as_bytes())
                + len(rejection.message.as_bytes())
        }
    };
    CHANGE_OVERHEAD + result
}

pub(crate) fn partition(partition: &Partition) -> u64 {
    let placed = partition.processes.iter().map(|process| &process.id);
    let names = placed.chain(&partition.apart);
    resources(&partition.demand)
        + names.map(|name| ELEMENT_OVERHEAD + len(name.as_bytes())).sum::<u64>()
        + labels(&partition.requires)
}

pub(crate) fn set(set: &Set) -> u64 {
    let source = [&set.pool, &set.tenant].into_iter().flatten();
    resources(&set.needs) + labels(&set.requires) + source.map(|it| len(it.as_bytes())).sum::<u64>()
}

pub(crate) fn partition_needs(own: &PartitionNeeds) -> u64 {
    let amounts = own.needs.keys().map(|name| ELEMENT_OVERHEAD + len(name.as_bytes()));
    amounts.sum::<u64>() + labels(&own.requires)
}

pub(crate) fn holding(holding: &Holding) -> u64 {
    let worker = holding.worker.as_ref().map_or(0, |name| len(name.as_bytes()));
    worker + units(&holding.pool_units) + units(&holding.worker_units)
}

pub(crate) fn pool(pool: &Pool) -> u64 {
    let tenants = pool.tenants.iter().map(|(name, tenant)| {
        let limits = tenant.limit.keys().map(|it| ELEMENT_OVERHEAD + len(it.as_bytes()));
        ELEMENT_OVERHEAD + len(name.as_bytes()) + resources(&tenant.guarantee) + limits.sum::<u64>()
    });
    resources(&pool.capacity) + tenants.sum::<u64>()
}

/// Returns an allocation's size in any state. It includes the allocation, tenant and resource names
/// that a revocation adds.
pub(crate) fn allocation(allocation: &Allocation) -> u64 {
    let names = len(allocation.tenant.as_bytes()) + 4 * Name::LEN_MAX as u64;
    ELEMENT_OVERHEAD + names + resources(&allocation.amount)
}

pub(crate) fn allocation_status(status: &AllocationStatus) -> u64 {
    let job = status.job.as_ref().map_or(0, |it| it.user.len() + it.host.len() + it.program.len());
    resources(&status.leased) + units(&status.units) + job as u64
}

pub(crate) fn units(units: &Units) -> u64 {
    let names =
        units.iter().flat_map(|(of, names)| names.iter().map(String::as_str).chain([of.as_str()]));
    names.map(|it| ELEMENT_OVERHEAD + len(it.as_bytes())).sum()
}

/// Returns the size of the changes that end an allocation or its grant: its record and its load
/// record. It is the same in every state, so granting adds nothing to a waiting allocation.
pub(crate) fn release_size_of_allocation(key: &Key, value: &Allocation) -> u64 {
    let records = match value.holder {
        Holder::Session(_) => 1,
        Holder::Partition(_) => 2,
    };
    2 * (CHANGE_OVERHEAD + ELEMENT_OVERHEAD + len(&key.bytes)) + records * allocation(value)
}

/// Returns the size of the changes that delete a partition's required allocation and its load
/// record.
pub(crate) fn removal_of_requirement(id: &AllocationId, tenant: &Name, amount: &Resources) -> u64 {
    let required = Allocation {
        tenant: tenant.clone(),
        amount: amount.clone(),
        priority: 0,
        holder: Holder::Session(SessionId::default()),
        waiting_since_ms: 0,
        state: AllocationState::Waiting,
        required: true,
    };
    release_size_of_allocation(&Key::allocation(id), &required)
}

pub(crate) fn throughput(throughput: &Throughput) -> u64 {
    let of = |it: &ProcessThroughput| {
        let names = iter::once(&it.process).chain(it.sent.iter().map(|sent| &sent.to));
        names.map(|name| 2 * ELEMENT_OVERHEAD + len(name.as_bytes())).sum::<u64>()
    };
    throughput.processes.iter().map(of).sum()
}

pub(crate) fn role(role: &Role) -> u64 {
    role.permissions.iter().map(|it| ELEMENT_OVERHEAD + len(it.names.as_bytes())).sum()
}

pub(crate) fn account(account: &Account) -> u64 {
    let names = account.roles.iter().chain(account.tokens.keys());
    names.map(|name| 2 * ELEMENT_OVERHEAD + len(name.as_bytes())).sum()
}

pub(crate) fn spec(spec: &NetworkSpec) -> u64 {
    let processes = spec.processes.iter().map(process);
    let source = [&spec.policy.pool, &spec.policy.tenant].into_iter().flatten();
    processes.sum::<u64>()
        + spec.connections.iter().map(edge).sum::<u64>()
        + std::mem::size_of_val(spec.policy.shares.as_slice()) as u64
        + source.map(|it| len(it.as_bytes())).sum::<u64>()
}

/// Returns the accounted size of a process in a network's record.
#[must_use]
pub fn process(process: &Process) -> u64 {
    let groups = [&process.affinity, &process.anti_affinity].into_iter().flatten();
    let names = len(process.component.as_bytes())
        + [&process.id].into_iter().chain(groups).map(|it| len(it.as_bytes())).sum::<u64>();
    ELEMENT_OVERHEAD + names + resources(&process.needs) + labels(&process.requires)
}

fn labels(labels: &BTreeMap<String, String>) -> u64 {
    let label = |(name, value): (&String, &String)| {
        ELEMENT_OVERHEAD + len(name.as_bytes()) + len(value.as_bytes())
    };
    labels.iter().map(label).sum()
}

fn edge(edge: &ProcessEdge) -> u64 {
    let names = len(edge.from.as_bytes()) + len(edge.to.as_bytes());
    ELEMENT_OVERHEAD + names
}

fn resources(resources: &Resources) -> u64 {
    resources.iter().map(|(name, _)| ELEMENT_OVERHEAD + len(name.as_bytes())).sum()
}

pub(crate) fn len(bytes: &[u8]) -> u64 {
    bytes.len() as u64
}
