//! Reads the membership of a cluster that assigns its own member ids, and finds each member's host.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::MemberId;
use quorate_proto::v1::{MemberState, MembersRequest, StatusRequest, StatusResponse};
use tokio::time::timeout;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use super::admin::connect;
use crate::{
    history::shards::{Member, Roster},
    net::{Port, endpoint, secured},
};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The status of the copy on a host. None: it does not respond.
pub(crate) async fn status(host: MemberId) -> Option<StatusResponse> {
    let call = async { connect(host).await.ok()?.status(StatusRequest {}).await.ok() };
    Some(timeout(RESPONSE_TIMEOUT, call).await.ok()??.into_inner())
}

/// Whether the copy on a host passes its readiness probe.
pub(crate) async fn is_ready(host: MemberId) -> bool {
    let call = async {
        let channel = secured::connect(&endpoint(host, Port::Client)).await.ok()?;
        HealthClient::new(channel).check(HealthCheckRequest::default()).await.ok()
    };
    let response = timeout(RESPONSE_TIMEOUT, call).await.ok().flatten();
    response.is_some_and(|it| it.get_ref().status() == ServingStatus::Serving)
}

/// The membership, from the first of the hosts that reaches a quorum.
pub(crate) async fn read(hosts: &[MemberId]) -> Option<Roster> {
    let (mut host_of, mut listed) = (BTreeMap::new(), None);
    for host in hosts {
        let header = status(*host).await.and_then(|status| status.header);
        let Some(header) = header.filter(|header| header.cluster_id != 0) else { continue };
        host_of.insert(header.member_id, *host);
        if listed.is_none() {
            let request = MembersRequest::default();
            let call = async { connect(*host).await.ok()?.members(request).await.ok() };
            listed = timeout(RESPONSE_TIMEOUT, call).await.ok().flatten();
        }
    }
    let members = listed?.into_inner().members.into_iter();
    let members = members.filter(|member| member.state() != MemberState::Removed).map(|member| {
        let host = host_of.get(&member.id).copied();
        Member { id: MemberId(member.id), voter: member.voter, host }
    });
    Some(Roster { members: members.collect() })
}
