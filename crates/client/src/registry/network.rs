//! Networks of processes and their partitions.

use std::sync::Arc;

use quorate_core::{
    ApplyOutcome, Key, Kind, Name, Network, NetworkSpec, Partition, PartitionId, Record, Versioned,
};
use quorate_proto::{
    ConvertError,
    convert::{NetworkNumbers, network::apply_outcome, record::keyed_record},
    v1,
};

use crate::{
    call::{Call, Carried, Operation, Read, Write, rpc},
    client::Client,
};

/// A stored partition with its id.
pub type FoundPartition = (PartitionId, Versioned<Arc<Partition>>);

impl Client {
    /// Creates or updates a network. The spec is validated, partitioned, and committed with its
    /// partitions and their connections at one revision. Reapplying the same spec is a no-op. The
    /// network's options are kept; [`Client::apply_definition`] replaces both.
    ///
    /// ```no_run
    /// # async fn example(
    /// #     client: quorate_client::Client,
    /// #     name: quorate_core::Name,
    /// #     spec: quorate_core::NetworkSpec,
    /// # ) -> Result<(), quorate_client::Error> {
    /// let applied = client.apply_network(&name, spec).await?.value;
    /// println!("{:?}: {} partitions", applied.outcome, applied.network.partitions);
    /// # Ok(())
    /// # }
    /// ```
    pub fn apply_network(&self, name: &Name, spec: NetworkSpec) -> Call<ApplyNetwork> {
        Call::new(self, ApplyNetwork { name: name.clone(), spec: Arc::new(spec) })
    }

    /// Returns one network. Fails with kind `NotFound` if it does not exist.
    pub fn get_network(&self, name: &Name) -> Call<GetNetwork> {
        Call::new(self, GetNetwork { name: name.clone() })
    }

    /// Lists the summaries of all networks, sorted by name.
    pub fn list_networks(&self) -> Call<ListNetworks> {
        Call::new(self, ListNetworks)
    }

    /// Deletes a network with its options, its partitions and their connections, at one revision.
    pub fn delete_network(&self, name: &Name) -> Call<DeleteNetwork> {
        Call::new(self, DeleteNetwork { name: name.clone() })
    }

    /// Lists the partitions of one network, or of all networks, sorted by network and number.
    pub fn list_partitions(&self, network: Option<&Name>) -> Call<ListPartitions> {
        Call::new(self, ListPartitions { network: network.cloned() })
    }
}

/// Creates or updates a network.
#[derive(Debug, Clone)]
pub struct ApplyNetwork {
    name: Name,
    spec: Arc<NetworkSpec>,
}

/// The result of applying a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedNetwork {
    /// What happened to the network.
    pub outcome: ApplyOutcome,
    /// The network's summary.
    pub network: NetworkNumbers,
}

impl Write for ApplyNetwork {}

impl Operation for ApplyNetwork {
    type Output = AppliedNetwork;
    const IS_LONG: bool = true;
    rpc!(
        Write,
        network_service_client::NetworkServiceClient.apply(ApplyNetworkRequest)
            -> ApplyNetworkResponse
    );

    fn request(&self, carried: Carried) -> v1::ApplyNetworkRequest {
        let (name, spec) = (self.name.as_str().to_owned(), self.spec.as_ref().into());
        v1::ApplyNetworkRequest { name, spec: Some(spec), context: carried.context }
    }

    fn read(&self, answer: v1::ApplyNetworkResponse) -> Result<AppliedNetwork, ConvertError> {
        let network = numbers(answer.network, "network")?;
        Ok(AppliedNetwork { outcome: apply_outcome(answer.outcome)?, network })
    }
}

/// Reads one network.
#[derive(Debug, Clone)]
pub struct GetNetwork {
    name: Name,
}

/// A stored network with its summary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundNetwork {
    /// The summary.
    pub numbers: NetworkNumbers,
    /// The stored record.
    pub network: Versioned<Arc<Network>>,
}

impl Read for GetNetwork {}

impl Operation for GetNetwork {
    type Output = FoundNetwork;
    const HAS_LEVEL_HEADER: bool = true;
    rpc!(
        Read,
        network_service_client::NetworkServiceClient.get(GetNetworkRequest) -> GetNetworkResponse
    );

    fn request(&self, carried: Carried) -> v1::GetNetworkRequest {
        v1::GetNetworkRequest {
            name: self.name.as_str().to_owned(),
            read: Some(carried.read.into()),
        }
    }

    fn read(&self, answer: v1::GetNetworkResponse) -> Result<FoundNetwork, ConvertError> {
        let record = required(answer.network, "network")?;
        let (_, record) = keyed_record(record).map_err(|error| error.within("network"))?;
        let network = versioned(&record, |record| match record {
            Record::Network(network) => Some(network.clone()),
            _ => None,
        });
        Ok(FoundNetwork {
            numbers: numbers(answer.summary, "summary")?,
            network: required(network, "network.value")?,
        })
    }
}

/// Lists networks.
#[derive(Debug, Clone)]
pub struct ListNetworks;

impl Read for ListNetworks {}

impl Operation for ListNetworks {
    type Output = Vec<NetworkNumbers>;
    rpc!(
        Read,
        in pages,
        network_service_client::NetworkServiceClient.list(ListNetworksRequest)
            -> ListNetworksResponse
    );

    fn request(&self, carried: Carried) -> v1::ListNetworksRequest {
        v1::ListNetworksRequest { read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::ListNetworksResponse) -> Result<Self::Output, ConvertError> {
        let networks = answer.networks.into_iter().map(NetworkNumbers::try_from);
        networks.collect::<Result<_, _>>().map_err(|error| error.within("networks"))
    }
}

/// Deletes a network.
#[derive(Debug, Clone)]
pub struct DeleteNetwork {
    name: Name,
}

/// Counts of the records deleted with a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeletedNetwork {
    /// The number of partitions deleted.
    pub partitions: u32,
    /// The number of connections deleted.
    pub connections: u32,
}

impl Write for DeleteNetwork {}

impl Operation for DeleteNetwork {
    type Output = DeletedNetwork;
    rpc!(
        Write,
        network_service_client::NetworkServiceClient.delete(DeleteNetworkRequest)
            -> DeleteNetworkResponse
    );

    fn request(&self, carried: Carried) -> v1::DeleteNetworkRequest {
        let name = self.name.as_str().to_owned();
        v1::DeleteNetworkRequest { name, context: carried.context }
    }

    fn read(&self, answer: v1::DeleteNetworkResponse) -> Result<DeletedNetwork, ConvertError> {
        let v1::DeleteNetworkResponse { partitions, connections, .. } = answer;
        Ok(DeletedNetwork { partitions, connections })
    }
}

/// Lists partitions.
#[derive(Debug, Clone)]
pub struct ListPartitions {
    network: Option<Name>,
}

impl Read for ListPartitions {}

impl Operation for ListPartitions {
    type Output = Vec<FoundPartition>;
    rpc!(
        Read,
        in pages,
        partition_service_client::PartitionServiceClient.list(ListPartitionsRequest)
            -> ListPartitionsResponse
    );

    fn request(&self, carried: Carried) -> v1::ListPartitionsRequest {
        let network = self.network.clone().map(String::from).unwrap_or_default();
        v1::ListPartitionsRequest { network, read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::ListPartitionsResponse) -> Result<Self::Output, ConvertError> {
        listed(answer.partitions, "partitions", partition)
    }
}

/// Extracts the partition from a record returned by a range read or a watch. Returns `None` for
/// other record kinds.
#[must_use]
pub fn partition(key: &Key, record: &Versioned<Record>) -> Option<FoundPartition> {
    let id = key.as_partition()?;
    let found = versioned(record, |record| match record {
        Record::Partition(partition) if key.kind == Kind::Partition => Some(partition.clone()),
        _ => None,
    })?;
    Some((id, found))
}

fn versioned<T>(
    record: &Versioned<Record>,
    select: impl Fn(&Record) -> Option<T>,
) -> Option<Versioned<T>> {
    let Versioned { created, modified, version, value } = record;
    let (created, modified, version) = (*created, *modified, *version);
    Some(Versioned { created, modified, version, value: select(value)? })
}

fn listed<T>(
    records: Vec<v1::Record>,
    field: &str,
    select: impl Fn(&Key, &Versioned<Record>) -> Option<T>,
) -> Result<Vec<T>, ConvertError> {
    let read = |record| {
        let (key, record) = keyed_record(record).map_err(|error| error.within(field))?;
        select(&key, &record).ok_or_else(|| ConvertError::new(field, "unexpected record kind"))
    };
    records.into_iter().map(read).collect()
}

pub(crate) fn numbers(
    summary: Option<v1::NetworkSummary>,
    field: &str,
) -> Result<NetworkNumbers, ConvertError> {
    required(summary, field)?.try_into().map_err(|error: ConvertError| error.within(field))
}

fn required<T>(value: Option<T>, field: &str) -> Result<T, ConvertError> {
    value.ok_or_else(|| ConvertError::new(field, "required"))
}
