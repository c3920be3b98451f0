//! The health of all members, as reported by one coordinator.
//!
//! It is the only way to see a member that has no client address.

use quorate_proto::{
    ConvertError,
    v1::{self, cluster_service_client::ClusterServiceClient},
};
use tonic::{Request, Response, Status};

use crate::{
    call::{Call, Carried, Operation, Safety, sent_mark::MarkingChannel},
    client::Client,
    config::Endpoint,
};

/// Queries one coordinator, which queries the others. Needs no quorum.
pub fn vitals(client: &Client, endpoint: &Endpoint) -> Call<GetVitals> {
    Call::new(client, GetVitals).via(endpoint)
}

/// Reads the first report of the vitals stream.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct GetVitals;

impl Operation for GetVitals {
    const SAFETY: Safety = Safety::Probe;
    type Request = v1::VitalsRequest;
    type Answer = v1::VitalsResponse;
    type Output = Vec<v1::MemberVitals>;

    fn request(&self, _carried: Carried) -> Self::Request {
        v1::VitalsRequest {}
    }

    async fn send(
        channel: MarkingChannel,
        _message_bytes_max: usize,
        request: Request<Self::Request>,
    ) -> Result<Response<Self::Answer>, Status> {
        let mut reports = ClusterServiceClient::new(channel).vitals(request).await?.into_inner();
        let first = reports.message().await?;
        first.map(Response::new).ok_or_else(|| Status::unavailable("the coordinator is stopping"))
    }

    fn header(answer: &Self::Answer) -> Option<v1::ResponseHeader> {
        answer.header
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        Ok(answer.members)
    }
}
