//! The lists of networks, shard sets, partitions and connections, and of the partitions' holds and loads.

use std::collections::BTreeMap;

use quorate_control::network::summary;
use quorate_core::{
    ConnectionId, Key, KeyRange, Kind, Name, Need, Network, Partition, PartitionId,
    RecordValue as _, Resources, State,
    internal::{
        Visible, range_need,
        shard_set::{ShardSet, former, names},
    },
};
use quorate_plan::internal::{DescribedHold, Selection, describe_holds, describe_holds_within};
use quorate_proto::{
    ConvertError,
    convert::{connection, write::partition_id},
    v1,
};

use super::{
    Header, List, Outcome,
    pager::{Pager, skip_to},
    records::plain,
};
use crate::{
    observed::observed,
    service::{
        connections,
        registry::{partitions::range, shard_sets},
    },
};

impl List for v1::ListNetworksRequest {
    type Response = v1::ListNetworksResponse;

    fn need(&self) -> Result<Need, ConvertError> {
        self.range().map(range_need)
    }

    fn range(&self) -> Result<KeyRange, ConvertError> {
        Ok(KeyRange::all(Kind::Network))
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let networks = pager.records(state, &self.range()?, |key, _| {
            let name = key.id::<Network>().filter(|name| former::find(state, name).is_none())?;
            summary(state, &name).as_ref().map(Into::into)
        });
        Ok(v1::ListNetworksResponse { header, networks })
    }
}

impl List for v1::ListShardSetsRequest {
    type Response = v1::ListShardSetsResponse;

    fn need(&self) -> Result<Need, ConvertError> {
        Ok(range_need(KeyRange::all(Kind::Network)))
    }

    /// A set's counts come from all its partitions.
    fn range(&self) -> Result<KeyRange, ConvertError> {
        Ok(KeyRange::all(Kind::Partition))
    }

    fn scans(&self) -> bool {
        true
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let visible = pager.visible.clone();
        let shard_sets = pager.section(|start| {
            let later =
                names(state).into_iter().filter(move |name| name.as_str().as_bytes() >= &start[..]);
            let shown = later.filter(move |name| visible.may_read(&Key::network(name)));
            shown
                .filter_map(|name| ShardSet::get(state, &name))
                .map(|set| (Key::set(&set.name).bytes, Some(shard_sets::summary(state, &set))))
        });
        Ok(Self::Response { header, shard_sets })
    }
}

impl List for v1::ListPartitionsRequest {
    type Response = v1::ListPartitionsResponse;

    fn need(&self) -> Result<Need, ConvertError> {
        self.range().map(range_need)
    }

    fn range(&self) -> Result<KeyRange, ConvertError> {
        range(Kind::Partition, &self.network)
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        Ok(v1::ListPartitionsResponse { header, partitions: plain(state, &self.range()?, pager) })
    }
}

impl List for v1::ListConnectionsRequest {
    type Response = v1::ListConnectionsResponse;

    fn need(&self) -> Result<Need, ConvertError> {
        if !self.network.is_empty() || self.partition.is_empty() {
            return self.range().map(range_need);
        }
        let network = partition_id(&self.partition, "partition")?.network;
        Ok(Need::read(KeyRange::in_network(Kind::Connection, &network)))
    }

    fn range(&self) -> Result<KeyRange, ConvertError> {
        range(Kind::Connection, &self.network)
    }

    fn scans(&self) -> bool {
        !self.states.is_empty()
    }

    fn is_indexed(&self) -> bool {
        !self.partition.is_empty()
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let states = self.states.iter().enumerate().map(|(at, number)| {
            connection::state(*number).map_err(|error| error.within(&format!("states[{at}]")))
        });
        let (range, states) = (self.range()?, states.collect::<Result<Vec<_>, _>>()?);
        let show = |id: ConnectionId| {
            let is_wanted = states.is_empty()
                || states.contains(&state.connection_status(&id).map(|status| status.state));
            is_wanted.then(|| connections::message(state, &id))?
        };
        let connections = if self.partition.is_empty() {
            pager.records(state, &range, |key, _| show(key.as_connection()?))
        } else {
            let ids = state.connections_of(&partition_id(&self.partition, "partition")?);
            let ids = ids.into_iter().map(|id| (Key::connection(&id), id));
            let ids = ids.filter(|(key, _)| range.contains(key));
            let mut ids: BTreeMap<_, _> = ids.map(|(key, id)| (key.bytes, id)).collect();
            pager
                .section(|start| ids.split_off(&start).into_iter().map(|(key, id)| (key, show(id))))
        };
        Ok(v1::ListConnectionsResponse { header, connections })
    }
}

impl List for v1::ListHoldsRequest {
    type Response = v1::ListHoldsResponse;

    /// The holds of one partition depend on the others of its set or network.
    fn range(&self) -> Result<KeyRange, ConvertError> {
        match PartitionId::parse(&self.partition) {
            Some(id) => Ok(KeyRange::in_network(Kind::Partition, &id.network)),
            None => range(Kind::Partition, &self.network),
        }
    }

    fn need(&self) -> Result<Need, ConvertError> {
        selected(self).map(range_need)
    }

    fn scans(&self) -> bool {
        true
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let ranges = [range(Kind::Partition, &self.network)?, selected(self)?];
        let network = PartitionId::parse(&self.partition).map(|id| id.network);
        let network = network.or_else(|| Name::new(&self.network).ok());
        let now_ms = pager.now_ms.max(state.time_ms());
        let visible = pager.visible.clone();
        let groups = pager.section(|start| {
            let start = str::from_utf8(&start).ok().and_then(PartitionId::parse);
            let is_wanted = |id: &PartitionId| {
                Some(id) >= start.as_ref()
                    && visible.may_read(&Key::partition(id))
                    && ranges.iter().all(|it| it.contains(&Key::partition(id)))
            };
            let holds = match &network {
                Some(name) => {
                    let selection = Selection::around(state, [name]);
                    describe_holds_within(state, &selection, now_ms, is_wanted)
                }
                None => describe_holds(state, now_ms, is_wanted),
            };
            let mut groups = BTreeMap::<_, Self::Response>::new();
            for found in holds {
                groups.entry(found.partition.clone()).or_default().holds.push(hold(&found, now_ms));
            }
            groups.into_iter().map(|(id, group)| (id.to_string().into(), Some(group)))
        });
        Ok(Self::Response {
            header,
            holds: groups.into_iter().flat_map(|group| group.holds).collect(),
        })
    }
}

impl List for v1::ListLoadsRequest {
    type Response = v1::ListLoadsResponse;

    fn need(&self) -> Result<Need, ConvertError> {
        self.range().map(range_need)
    }

    fn range(&self) -> Result<KeyRange, ConvertError> {
        range(Kind::Partition, &self.network)
    }

    fn scans(&self) -> bool {
        true
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let range = self.range()?;
        let mut response = Self::Response { header, ..Default::default() };
        if !self.workers_only {
            response.partitions = pager.records(state, &range, |key, found| {
                let id = key.as_partition()?;
                Some(usage(id.to_string(), &observed(state, &id, Partition::of(&found.value)?)?))
            });
        }
        let visible = pager.visible.clone();
        response.workers = pager.section(|start| {
            let sums = sums_by_worker(state, &range, &visible).into_iter();
            skip_to(
                start,
                sums.map(|(name, sum)| (name.to_string(), usage(name.to_string(), &sum))),
            )
        });
        Ok(response)
    }
}

fn selected(request: &v1::ListHoldsRequest) -> Result<KeyRange, ConvertError> {
    match request.partition.as_str() {
        "" => range(Kind::Partition, &request.network),
        text => Ok(KeyRange::Single(Key::partition(&partition_id(text, "partition")?))),
    }
}

pub(super) fn hold(described: &DescribedHold, now_ms: u64) -> v1::Hold {
    let mut hold = v1::Hold { partition: described.partition.to_string(), ..Default::default() };
    described.policy.clone_into(&mut hold.policy);
    hold.worker = described.worker.clone().map(String::from).unwrap_or_default();
    hold.until_ms = described.until_ms.unwrap_or(0);
    hold.left_ms = hold.until_ms.saturating_sub(now_ms);
    hold.text.clone_from(&described.text);
    hold
}

fn usage(of: String, (load_ppm, usage): &(u64, Resources)) -> v1::ObservedUsage {
    let mut message = v1::ObservedUsage::default();
    (message.of, message.load_ppm, message.usage) = (of, *load_ppm, Some(usage.into()));
    message
}

fn sums_by_worker<'a>(
    state: &'a State,
    range: &'a KeyRange,
    visible: &Visible,
) -> BTreeMap<&'a Name, (u64, Resources)> {
    let mut workers = BTreeMap::<_, (u64, Resources)>::new();
    for (key, record) in state.range(range).filter(|(key, _)| visible.may_read(key)) {
        if let Some((id, partition)) = key.as_partition().zip(Partition::of(&record.value))
            && let Some(owner) = &partition.owner
            && let Some((load_ppm, usage)) = observed(state, &id, partition)
        {
            let sums = workers.entry(&owner.worker).or_default();
            sums.0 = sums.0.saturating_add(load_ppm);
            sums.1.add(&usage, 1);
        }
    }
    workers
}
