//! gRPC's health and reflection services, and the fields of status, network and write responses.

use quorate_core::MemberId;
use quorate_proto::{Reason, v1};
use quorate_testkit::{SimCluster, internal::simulated};
use tonic::Code;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use crate::{
    clients::{Clients, assert_error, entry},
    common::{metric, restart},
};

const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;

#[tokio::test(crate = "simulated")]
async fn grpc_health_is_serving_only_with_a_quorum() {
    let mut cluster = SimCluster::serving(3).await;
    let clients = Clients::of(&cluster, 1);
    let mut health = HealthClient::new(clients.channel.clone());
    for service in ["", "quorate.v1.StoreService", "quorate.v1.WatchService"] {
        let request = HealthCheckRequest { service: service.into() };
        let status = health.check(request).await.unwrap().into_inner().status;
        assert_eq!(status, SERVING, "{service:?}");
    }
    let unknown = HealthCheckRequest { service: "quorate.v1.NoSuchService".into() };
    assert_eq!(health.check(unknown).await.unwrap_err().code(), Code::NotFound);

    let request = HealthCheckRequest { service: String::new() };
    let mut stream = health.watch(request).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().status, SERVING);
    cluster.stop(MemberId(2)).await;
    cluster.stop(MemberId(3)).await;
    assert_eq!(stream.message().await.unwrap().unwrap().status, NOT_SERVING);
    restart(&mut cluster, 2).await;
    assert_eq!(stream.message().await.unwrap().unwrap().status, SERVING);
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn reflection_lists_only_client_services_and_describes_error_details() {
    use tonic_reflection::pb::v1::{
        ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
        server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
    };
    let cluster = SimCluster::serving(1).await;
    let clients = Clients::of(&cluster, 1);
    let mut reflection = ServerReflectionClient::new(clients.channel.clone());
    let details = ["google.rpc.ErrorInfo", "google.rpc.BadRequest", "google.rpc.RetryInfo"];
    let symbols = details.map(|name| MessageRequest::FileContainingSymbol(name.into()));
    let requests = [MessageRequest::ListServices(String::new())].into_iter().chain(symbols);
    let requests = tokio_stream::iter(requests.map(|request| ServerReflectionRequest {
        host: String::new(),
        message_request: Some(request),
    }));
    let mut answers = reflection.server_reflection_info(requests).await.unwrap().into_inner();
    let answer = answers.message().await.unwrap().unwrap().message_response.unwrap();
    let MessageResponse::ListServicesResponse(list) = answer else { panic!("{answer:?}") };
    let names: Vec<_> = list.service.into_iter().map(|service| service.name).collect();
    let services =
        ["Store", "Watch", "Session", "Network", "Partition", "Connection", "Worker", "Cluster"];
    for service in services {
        let name = format!("quorate.v1.{service}Service");
        assert!(names.contains(&name), "{names:?} has no {name}");
    }
    for of_peers in ["Raft", "Forward", "Seed", "Deadline"] {
        assert!(names.iter().all(|name| !name.contains(of_peers)), "{names:?}");
    }
    for name in details {
        let answer = answers.message().await.expect(name).unwrap().message_response.unwrap();
        assert!(matches!(answer, MessageResponse::FileDescriptorResponse(_)), "{name}: {answer:?}");
    }
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn status_and_members_agree_on_every_coordinator() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    let mut statuses = Vec::new();
    for one in &clients {
        one.revision().await;
        let status = one.cluster.clone().status(v1::StatusRequest {}).await.unwrap().into_inner();
        let members = one.cluster.clone().members(v1::MembersRequest { read: None }).await;
        let members = members.unwrap().into_inner();
        assert_eq!(
            members.members.iter().map(|m| (m.id, m.voter)).collect::<Vec<_>>(),
            [(1, true), (2, true), (3, true)]
        );
        let own = &members.members[statuses.len()];
        assert_eq!(own.client_address, cluster.endpoint(MemberId(own.id)));
        assert_eq!(own.client_address, status.endpoint);
        statuses.push(status);
    }
    let leaders: Vec<_> = statuses
        .iter()
        .filter(|status| status.role() == v1::MemberRole::Leader)
        .map(|status| status.header.as_ref().unwrap().member_id)
        .collect();
    assert_eq!(leaders.len(), 1);
    assert!(statuses.iter().all(|status| status.leader_id == leaders[0]));
    // Members report their memory and disks meanwhile.
    for other in statuses.iter().filter(|it| it.applied_index == statuses[0].applied_index) {
        assert_eq!(other.state_hash, statuses[0].state_hash);
    }

    let absent = v1::TransferLeaderRequest { target_id: 9 };
    let refused = clients[0].cluster.clone().transfer_leader(absent).await.unwrap_err();
    assert_error(&refused, Code::NotFound, Reason::NotFound);
    let target = leaders[0] % 3 + 1;
    let moved = v1::TransferLeaderRequest { target_id: target };
    let moved = clients[0].cluster.clone().transfer_leader(moved).await.unwrap().into_inner();
    assert_eq!(moved.leader_id, target);
    cluster.shutdown().await;
}

fn process(id: &str) -> v1::Process {
    v1::Process { id: id.into(), component: "test".into(), ..v1::Process::default() }
}

fn edge(from: &str, to: &str) -> v1::ProcessEdge {
    v1::ProcessEdge { from: from.into(), to: to.into(), rate: 10 }
}

#[tokio::test(crate = "simulated")]
async fn a_network_is_applied_seen_everywhere_and_deleted() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    let spec = v1::NetworkSpec {
        processes: ["a", "b", "c"].map(process).to_vec(),
        connections: vec![edge("a", "b"), edge("b", "c")],
        policy: Some(v1::PartitionPolicy { partitions: 2, ..Default::default() }),
        connection: None,
    };
    let request = v1::ApplyNetworkRequest {
        name: "net".into(),
        spec: Some(spec),
        ..v1::ApplyNetworkRequest::default()
    };
    let applied = clients[0].network.clone().apply(request.clone()).await.unwrap().into_inner();
    assert_eq!(applied.outcome(), v1::ApplyOutcome::Created);
    let summary = applied.network.unwrap();
    assert_eq!((summary.generation, summary.processes, summary.partitions), (1, 3, 2));
    let revision = applied.header.unwrap().revision;

    let again = clients[1].network.clone().apply(request).await.unwrap().into_inner();
    assert_eq!(again.outcome(), v1::ApplyOutcome::Unchanged);
    assert_eq!(again.header.unwrap().revision, revision, "nothing changed");
    for one in &clients {
        let get = v1::GetNetworkRequest { name: "net".into(), read: None };
        let got = one.network.clone().get(get).await.unwrap().into_inner();
        assert_eq!(got.summary.as_ref(), Some(&summary));
        let list = one.network.clone().list(v1::ListNetworksRequest { read: None }).await.unwrap();
        assert_eq!(list.into_inner().networks, std::slice::from_ref(&summary));
    }
    let unassigned = [("network", "net"), ("state", "unassigned")];
    assert_eq!(metric(cluster.node(1), "quorate_partitions", &unassigned), 2.0);

    let delete =
        v1::DeleteNetworkRequest { name: "net".into(), ..v1::DeleteNetworkRequest::default() };
    let deleted = clients[2].network.clone().delete(delete.clone()).await.unwrap().into_inner();
    assert_eq!(deleted.partitions, 2);
    let gone = clients[0].network.clone().delete(delete).await.unwrap_err();
    assert_error(&gone, Code::NotFound, Reason::NotFound);
    let get = v1::GetNetworkRequest { name: "net".into(), read: None };
    let gone = clients[1].network.clone().get(get).await.unwrap_err();
    assert_error(&gone, Code::NotFound, Reason::NotFound);
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn partitions_are_listed_in_numeric_order() {
    use v1::partition_service_client::PartitionServiceClient;
    let cluster = SimCluster::serving(1).await;
    let clients = Clients::of(&cluster, 1);
    let processes = (0..12).map(|number| process(&format!("p{number:02}"))).collect();
    let spec = v1::NetworkSpec {
        processes,
        connections: Vec::new(),
        policy: Some(v1::PartitionPolicy { partitions: 12, ..Default::default() }),
        connection: None,
    };
    let request = v1::ApplyNetworkRequest {
        name: "net".into(),
        spec: Some(spec),
        ..v1::ApplyNetworkRequest::default()
    };
    clients.network.clone().apply(request).await.unwrap();
    let mut partitions = PartitionServiceClient::new(clients.channel.clone());
    let list = v1::ListPartitionsRequest { network: "net".into(), read: None };
    let list = partitions.list(list).await.unwrap().into_inner().partitions;
    let ids: Vec<_> = list.iter().map(|record| record.key.clone().unwrap().key).collect();
    let expected: Vec<_> = (0..12).map(|number| format!("net/{number}")).collect();
    assert_eq!(ids, expected);
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_put_returns_the_previous_record_and_its_log_position() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::of(&cluster, 3);
    let put = |value: &'static str| v1::PutRequest {
        key: Some(entry("k")),
        value: value.into(),
        return_previous: true,
        ..v1::PutRequest::default()
    };
    let first = clients.store.clone().put(put("one")).await.unwrap().into_inner();
    assert_eq!(first.previous, None);
    let second = clients.store.clone().put(put("two")).await.unwrap().into_inner();
    let (first, header) = (first.header.unwrap(), second.header.unwrap());
    let previous = second.previous.unwrap();
    assert_eq!(previous.value, Some(v1::record::Value::Entry("one".into())));
    assert_eq!((previous.modified, previous.version), (first.revision, 1));
    assert_eq!(header.revision, first.revision + 1);
    assert!(header.log_index > first.log_index && header.term >= first.term);
    assert_eq!(header.member_id, 3);
    assert_ne!(header.cluster_id, 0);
    cluster.shutdown().await;
}
