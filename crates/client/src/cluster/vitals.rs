//! The health of all members, as reported by one coordinator.
//!
//! It is the only way to see a member that has no client address.

use quorate_proto::{rpc::cluster, v1};

use crate::{
    call::{Call, Safety},
    client::Client,
    config::Endpoint,
};

/// Queries one coordinator, which queries the others. Needs no quorum.
pub fn vitals(
    client: &Client,
    endpoint: &Endpoint,
) -> Call<cluster::Vitals, Vec<v1::MemberVitals>> {
    Call::streaming(client, Safety::Probe, cluster::Vitals(v1::VitalsRequest {}))
        .decode(|reports| Ok(reports.first.members))
        .via(endpoint)
}
