//! The lists that support `--watch`, and how their rows derive from records.

use std::{collections::BTreeMap, ops::Bound, sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_client::{
    Client, Error, FoundWorker, NetworkNumbers, internal::view_filter, sessions::FoundSession,
};
use quorate_core::{
    AllocationId, Connection, ConnectionState, Filter, Key, KeyRange, Kind, Name, Network,
    Partition, PartitionId, Pool, PoolUnits, Record, RecordValue, SessionId, Worker,
    cluster::setting::{SETTINGS, definition},
    internal::shard_set::former,
    streams::view::{Grant, Path, PathId, Route},
};
use quorate_json::values::{PoolSummaryRow, PoolUse, WorkerRow, WorkerSummaryRow};

use super::{RecordList, Records};
use crate::{
    commands::network,
    output::{
        cluster::NetworkRow, connections::PathRow, pools::ExplainedAllocationRow,
        records::EntryRow, sessions::SessionRow, settings::SettingRow, shards::ShardRow,
        status::StatusRow,
    },
};

fn of_kinds(kinds: &[Kind]) -> Filter {
    Filter { kinds: kinds.to_vec(), ..Filter::default() }
}

fn value<'a, T: RecordValue>(records: &'a Records, id: &T::Id) -> Option<&'a T> {
    T::of(&records.get(&Key::of::<T>(id))?.value)
}

/// `partition list`.
pub(in crate::commands) struct Partitions {
    /// Selects only the partitions of this network.
    pub(in crate::commands) network: Option<Name>,
}

impl RecordList for Partitions {
    type Id = PartitionId;
    type Row = StatusRow;

    fn filter(&self) -> Filter {
        Filter { network: self.network.clone(), ..of_kinds(&[Kind::Partition, Kind::Route]) }
    }

    fn change(&mut self, key: &Key, _: Option<&Record>, _: Option<&Record>) -> Vec<PartitionId> {
        key.as_partition().or_else(|| key.id::<Route>()).into_iter().collect()
    }

    fn row(&self, id: &PartitionId, records: &Records) -> Option<StatusRow> {
        Some(StatusRow::new(id, value::<Partition>(records, id)?, value::<Route>(records, id)))
    }
}

/// `shards show`.
pub(in crate::commands) struct Shards {
    /// The shard set.
    pub(in crate::commands) set: Name,
}

impl RecordList for Shards {
    type Id = PartitionId;
    type Row = ShardRow;

    fn filter(&self) -> Filter {
        view_filter(Kind::Route, Some(&self.set))
    }

    fn change(&mut self, key: &Key, _: Option<&Record>, _: Option<&Record>) -> Vec<PartitionId> {
        key.id::<Route>().into_iter().collect()
    }

    fn row(&self, id: &PartitionId, records: &Records) -> Option<ShardRow> {
        value::<Route>(records, id).cloned().map(ShardRow::new)
    }
}

/// `connection list`.
pub(in crate::commands) struct Connections {
    /// Selects only the connections of this network.
    pub(in crate::commands) network: Option<Name>,
    /// Selects only the connections that start or end at this partition.
    pub(in crate::commands) partition: Option<PartitionId>,
    /// Selects only these states, where `None` is pending. An empty list selects all.
    pub(in crate::commands) states: Vec<Option<ConnectionState>>,
}

impl RecordList for Connections {
    type Id = PathId;
    type Row = PathRow;

    fn filter(&self) -> Filter {
        let all = of_kinds(&[Kind::Connection, Kind::Path]);
        Filter { network: self.network.clone(), partition: self.partition.clone(), ..all }
    }

    fn change(&mut self, key: &Key, _: Option<&Record>, _: Option<&Record>) -> Vec<PathId> {
        key.as_connection().map(PathId::from).or_else(|| key.id::<Path>()).into_iter().collect()
    }

    fn row(&self, id: &PathId, records: &Records) -> Option<PathRow> {
        let is_wanted = |path: &&Path| self.states.is_empty() || self.states.contains(&path.state);
        let stored = id.connection().and_then(|id| value::<Connection>(records, &id));
        Some(PathRow::new(stored, value::<Path>(records, id).filter(is_wanted)?))
    }
}

/// `pool list`, with the granted amounts and the named units of each pool.
pub(in crate::commands) struct Pools;

impl RecordList for Pools {
    type Id = Name;
    type Row = PoolSummaryRow;

    fn filter(&self) -> Filter {
        of_kinds(&[Kind::Pool, Kind::PoolUnits, Kind::Allocation])
    }

    fn change(&mut self, key: &Key, _: Option<&Record>, _: Option<&Record>) -> Vec<Name> {
        let pool = match key.as_allocation() {
            Some(allocation) => Some(allocation.pool),
            None => key.id::<Pool>().or_else(|| key.id::<PoolUnits>()),
        };
        pool.into_iter().collect()
    }

    fn row(&self, name: &Name, records: &Records) -> Option<PoolSummaryRow> {
        let Record::Pool(pool) = &records.get(&Key::pool(name))?.value else { return None };
        let mut in_use = PoolUse::default();
        // The lowest possible allocation key of the pool. A pool's allocations are contiguous.
        let first = Key::allocation(&AllocationId { pool: name.clone(), number: 0, part: 0 });
        let all = records.range(first..).map_while(|(key, record)| match &record.value {
            Record::Allocation(it) if key.as_allocation()?.pool == *name => Some(it),
            _ => None,
        });
        for allocation in all {
            let tenant = in_use.tenants.entry(allocation.tenant.clone()).or_default();
            tenant.allocations += 1;
            match allocation.grant() {
                Some(_) => {
                    in_use.grants += 1;
                    tenant.granted.add(&allocation.amount, 1);
                    in_use.granted.add(&allocation.amount, 1);
                }
                None => in_use.waiting += 1,
            }
        }
        let units = value::<PoolUnits>(records, name).map(|named| named.units.clone());
        let row = PoolSummaryRow::new(name.as_str(), pool, &in_use);
        Some(PoolSummaryRow { units: Some(units.unwrap_or_default()), ..row })
    }
}

/// `allocation list`.
pub(in crate::commands) struct Allocations(pub(in crate::commands) Option<Name>);

impl RecordList for Allocations {
    type Id = AllocationId;
    type Row = ExplainedAllocationRow;

    fn filter(&self) -> Filter {
        view_filter(Kind::Grant, self.0.as_ref())
    }

    fn change(&mut self, key: &Key, _: Option<&Record>, _: Option<&Record>) -> Vec<AllocationId> {
        key.id::<Grant>().into_iter().collect()
    }

    fn row(&self, id: &AllocationId, records: &Records) -> Option<ExplainedAllocationRow> {
        Some(ExplainedAllocationRow::new(value::<Grant>(records, id)?, None))
    }
}

/// `network list`. Its rows include connection counts, so connections are watched too.
pub(in crate::commands) struct Networks;

impl RecordList for Networks {
    type Id = Name;
    type Row = NetworkRow;

    fn filter(&self) -> Filter {
        of_kinds(&[Kind::Network, Kind::Connection])
    }

    fn change(&mut self, key: &Key, _: Option<&Record>, _: Option<&Record>) -> Vec<Name> {
        let network = key.as_connection().map(|id| id.network);
        network.or_else(|| key.id::<Network>()).into_iter().collect()
    }

    fn row(&self, name: &Name, records: &Records) -> Option<NetworkRow> {
        let Record::Network(found) = &records.get(&Key::network(name))?.value else { return None };
        if former::of(name, &found.spec).is_some() {
            return None;
        }
        let range = KeyRange::in_network(Kind::Connection, name);
        let its = records.range((range.start(), Bound::Unbounded));
        let its = its.take_while(|(key, _)| range.contains(key));
        let connections = its.filter_map(|(_, record)| match &record.value {
            Record::Connection(connection) => Some(connection.as_ref()),
            _ => None,
        });
        Some(network::row(NetworkNumbers::count(name, found, connections)))
    }
}

/// `worker list`, with each worker's partition count and load.
#[derive(Default)]
pub(in crate::commands) struct Workers {
    owned: BTreeMap<Name, u32>,
    /// The latest list from a coordinator. No record has a worker's load or its units.
    listed: BTreeMap<Name, FoundWorker>,
}

impl RecordList for Workers {
    type Id = Name;
    type Row = WorkerSummaryRow;

    fn filter(&self) -> Filter {
        of_kinds(&[Kind::Worker, Kind::Partition, Kind::Load])
    }

    fn change(&mut self, key: &Key, before: Option<&Record>, after: Option<&Record>) -> Vec<Name> {
        let owner = |record: Option<&Record>| match record {
            Some(Record::Partition(it)) => it.owner.as_ref().map(|owner| owner.worker.clone()),
            _ => None,
        };
        match key.kind {
            Kind::Partition => {
                let (before, after) = (owner(before), owner(after));
                if let Some(count) = before.as_ref().and_then(|it| self.owned.get_mut(it)) {
                    *count = count.saturating_sub(1);
                }
                if let Some(owner) = &after {
                    *self.owned.entry(owner.clone()).or_default() += 1;
                }
                before.into_iter().chain(after).collect()
            }
            Kind::Load => Vec::new(),
            _ => key.id::<Worker>().into_iter().collect(),
        }
    }

    fn row(&self, name: &Name, records: &Records) -> Option<WorkerSummaryRow> {
        let Record::Worker(worker) = &records.get(&Key::worker(name))?.value else { return None };
        let listed = self.listed.get(name);
        let load_ppm = listed.map_or(0, |found| found.load_ppm);
        let units = listed.map(|found| found.units.clone()).unwrap_or_default();
        let partitions = self.owned.get(name).copied().unwrap_or(0);
        Some(WorkerSummaryRow::new(
            WorkerRow::new(name.as_str(), worker),
            units,
            load_ppm,
            partitions,
        ))
    }

    async fn refresh(&mut self, client: &Client) -> Result<Vec<Name>, Error> {
        let workers = client.list_workers().await?.value;
        self.listed = workers.into_iter().map(|found| (found.name.clone(), found)).collect();
        Ok(self.listed.keys().cloned().collect())
    }
}

/// `session list`, with the number of records that each session holds.
#[derive(Default)]
pub(in crate::commands) struct Sessions {
    held: BTreeMap<SessionId, u32>,
}

impl RecordList for Sessions {
    type Id = SessionId;
    type Row = SessionRow;

    fn filter(&self) -> Filter {
        let holds = [Kind::Entry, Kind::Session, Kind::Worker, Kind::Partition, Kind::Allocation];
        of_kinds(&holds)
    }

    fn change(
        &mut self,
        key: &Key,
        before: Option<&Record>,
        after: Option<&Record>,
    ) -> Vec<SessionId> {
        let (before, after) = (before.and_then(Record::session), after.and_then(Record::session));
        if let Some(count) = before.and_then(|it| self.held.get_mut(&it)) {
            *count = count.saturating_sub(1);
        }
        if let Some(session) = after {
            *self.held.entry(session).or_default() += 1;
        }
        let held = before.into_iter().chain(after);
        held.chain(key.as_session()).collect()
    }

    fn row(&self, id: &SessionId, records: &Records) -> Option<SessionRow> {
        let Record::Session(session) = &records.get(&Key::session(*id))?.value else { return None };
        Some(SessionRow::new(&FoundSession {
            id: *id,
            ttl: Duration::from_millis(session.ttl_ms),
            label: session.label.to_string(),
            held: self.held.get(id).copied().unwrap_or(0),
        }))
    }
}

/// `kv list`.
pub(in crate::commands) struct Entries {
    /// The key prefix.
    pub(in crate::commands) prefix: String,
    /// Whether values are omitted.
    pub(in crate::commands) keys_only: bool,
}

impl RecordList for Entries {
    type Id = Bytes;
    type Row = EntryRow;

    fn filter(&self) -> Filter {
        Filter { key_prefix: self.prefix.clone().into(), ..of_kinds(&[Kind::Entry]) }
    }

    fn change(&mut self, key: &Key, _: Option<&Record>, _: Option<&Record>) -> Vec<Bytes> {
        vec![key.bytes.clone()]
    }

    fn row(&self, key: &Bytes, records: &Records) -> Option<EntryRow> {
        let record = records.get(&Key::entry(key.clone()))?;
        let row = EntryRow::new(key.clone(), record);
        Some(if self.keys_only { EntryRow { value: None, ..row } } else { row })
    }
}

/// `settings list`, including the settings that are not set, of a cluster at this feature level.
pub(in crate::commands) struct Settings(pub(in crate::commands) quorate_core::Level);

impl RecordList for Settings {
    type Id = Arc<str>;
    type Row = SettingRow;

    fn filter(&self) -> Filter {
        of_kinds(&[Kind::Setting])
    }

    fn always(&self) -> Vec<Arc<str>> {
        SETTINGS.iter().map(|setting| Arc::from(setting.name)).collect()
    }

    fn change(&mut self, key: &Key, _: Option<&Record>, _: Option<&Record>) -> Vec<Arc<str>> {
        vec![Arc::from(key.text())]
    }

    fn row(&self, name: &Arc<str>, records: &Records) -> Option<SettingRow> {
        let name = Name::new(name).ok()?;
        let stored = records.get(&Key::setting(&name)).and_then(|record| match &record.value {
            Record::Setting(text) => text.parse().ok(),
            _ => None,
        });
        Some(SettingRow::new(definition(&name)?, stored, self.0))
    }
}
