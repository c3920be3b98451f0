//! Reads the loads that owners have reported.

use std::collections::BTreeMap;

use quorate_core::{Name, Resources};
use quorate_proto::{ConvertError, convert::record::resources, v1};

use crate::{
    call::{Call, Carried, Operation, Read, rpc},
    client::Client,
};

/// The load in parts per million and the usage, by partition or worker.
pub type Observations = BTreeMap<String, (u64, Resources)>;

/// Lists the observed loads of one network's partitions, or of all.
pub fn partition_loads(client: &Client, network: Option<&Name>) -> Call<ListLoads> {
    Call::new(client, ListLoads { network: network.cloned(), of_workers: false })
}

/// Lists the sums of the observed loads of each worker's partitions.
pub fn worker_loads(client: &Client) -> Call<ListLoads> {
    Call::new(client, ListLoads { network: None, of_workers: true })
}

/// Lists observed loads.
#[derive(Debug, Clone)]
pub struct ListLoads {
    network: Option<Name>,
    of_workers: bool,
}

impl Read for ListLoads {}

impl Operation for ListLoads {
    type Output = Observations;
    rpc!(Read, in pages, ownership_service_client::OwnershipServiceClient.loads(ListLoadsRequest) -> ListLoadsResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::ListLoadsRequest {
            network: self.network.clone().map(String::from).unwrap_or_default(),
            ..Default::default()
        };
        (request.workers_only, request.read) = (self.of_workers, Some(carried.read.into()));
        request
    }

    fn read(&self, answer: Self::Answer) -> Result<Observations, ConvertError> {
        let all = if self.of_workers { answer.workers } else { answer.partitions };
        all.into_iter()
            .map(|it| Ok((it.of, (it.load_ppm, resources(it.usage, "usage")?))))
            .collect()
    }
}
