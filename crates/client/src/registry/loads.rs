//! Reads the loads that owners have reported.

use std::collections::BTreeMap;

use quorate_core::{Name, Resources};
use quorate_proto::{
    ConvertError,
    convert::{record::resources, text_or_empty},
    rpc::ownership,
    v1,
};

use crate::{call::Call, client::Client};

/// The load in parts per million and the usage, by partition or worker.
pub type Observations = BTreeMap<String, (u64, Resources)>;

/// Lists the observed loads of one network's partitions, or of all.
pub fn partition_loads(
    client: &Client,
    network: Option<&Name>,
) -> Call<ownership::Loads, Observations> {
    let request = v1::ListLoadsRequest { network: text_or_empty(network), ..Default::default() };
    Call::read(client, ownership::Loads(request))
        .decode(|response| observations(response.partitions))
        .in_pages()
}

/// Lists the sums of the observed loads of each worker's partitions.
pub fn worker_loads(client: &Client) -> Call<ownership::Loads, Observations> {
    let request = v1::ListLoadsRequest { workers_only: true, ..Default::default() };
    Call::read(client, ownership::Loads(request))
        .decode(|response| observations(response.workers))
        .in_pages()
}

fn observations(observed: Vec<v1::ObservedUsage>) -> Result<Observations, ConvertError> {
    let read =
        |one: v1::ObservedUsage| Ok((one.of, (one.load_ppm, resources(one.usage, "usage")?)));
    observed.into_iter().map(read).collect()
}
