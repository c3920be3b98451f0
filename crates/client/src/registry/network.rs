//! Networks of processes and their partitions.

use std::sync::Arc;

use quorate_core::{
    ApplyOutcome, Key, Name, Network, NetworkSpec, Partition, PartitionId, Record, Versioned,
};
use quorate_proto::{
    ConvertError,
    convert::{
        NetworkNumbers, Within as _, each, nested, network::apply_outcome, required, text_or_empty,
    },
    rpc::{network, partition},
    sort_by_id, v1,
};

use crate::{
    call::{Call, ExtraHeader},
    client::Client,
    keys::typed,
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
    pub fn apply_network(
        &self,
        name: &Name,
        spec: NetworkSpec,
    ) -> Call<network::Apply, AppliedNetwork> {
        let spec = Some((&spec).into());
        let request = v1::ApplyNetworkRequest { name: name.to_string(), spec, context: None };
        Call::write(self, network::Apply(request)).long().decode(|response| {
            let network = nested(response.network, "network")?;
            Ok(AppliedNetwork { outcome: apply_outcome(response.outcome)?, network })
        })
    }

    /// Returns one network. Fails with kind `NotFound` if it does not exist.
    pub fn get_network(&self, name: &Name) -> Call<network::Get, FoundNetwork> {
        let request = v1::GetNetworkRequest { name: name.to_string(), read: None };
        Call::read(self, network::Get(request))
            .with_header(ExtraHeader::Level)
            .decode(found_network)
    }

    /// Lists the summaries of all networks, sorted by name.
    pub fn list_networks(&self) -> Call<network::List, Vec<NetworkNumbers>> {
        Call::read(self, network::List(Default::default()))
            .decode(|response| each(response.networks, "networks", TryInto::try_into))
            .in_pages()
    }

    /// Deletes a network with its options, its partitions and their connections, at one revision.
    pub fn delete_network(&self, name: &Name) -> Call<network::Delete, DeletedNetwork> {
        let request = v1::DeleteNetworkRequest { name: name.to_string(), context: None };
        Call::write(self, network::Delete(request)).decode(|response| {
            Ok(DeletedNetwork {
                partitions: response.partitions,
                connections: response.connections,
            })
        })
    }

    /// Lists the partitions of one network, or of all networks, sorted by network and number.
    pub fn list_partitions(
        &self,
        network: Option<&Name>,
    ) -> Call<partition::List, Vec<FoundPartition>> {
        let request = v1::ListPartitionsRequest { network: text_or_empty(network), read: None };
        Call::read(self, partition::List(request)).decode(found_partitions).in_pages()
    }
}

/// The result of applying a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedNetwork {
    /// What happened to the network.
    pub outcome: ApplyOutcome,
    /// The network's summary.
    pub network: NetworkNumbers,
}

/// A stored network with its summary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundNetwork {
    /// The summary.
    pub numbers: NetworkNumbers,
    /// The stored record.
    pub network: Versioned<Arc<Network>>,
}

/// Counts of the records deleted with a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeletedNetwork {
    /// The number of partitions deleted.
    pub partitions: u32,
    /// The number of connections deleted.
    pub connections: u32,
}

/// Extracts the partition from a record returned by a range read or a watch. Returns `None` for
/// other record kinds.
#[must_use]
pub fn partition(key: &Key, record: &Versioned<Record>) -> Option<FoundPartition> {
    typed::of::<Partition>(key, record)
}

fn found_network(response: v1::GetNetworkResponse) -> Result<FoundNetwork, ConvertError> {
    let record = required(response.network, "network")?;
    let (_, network) = typed::decode::<Network>(record).within("network")?;
    Ok(FoundNetwork { numbers: nested(response.summary, "summary")?, network })
}

fn found_partitions(
    mut response: v1::ListPartitionsResponse,
) -> Result<Vec<FoundPartition>, ConvertError> {
    // Pages are in key order.
    sort_by_id(&mut response.partitions, Key::as_partition);
    each(response.partitions, "partitions", typed::decode::<Partition>)
}
