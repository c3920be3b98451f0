//! What each call needs, measured: every method of the interface is called by somebody unknown, by who may read other
//! keys, by who may write everything, and by an administrator. docs/reference/permissions.md has the result.
//!
//! A method that is not listed here fails the test, so that nobody adds one without saying what it needs.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use prost::Message;
use prost_types::FileDescriptorSet;
use quorate_client::access::security::Files;
use quorate_node::config::SecurityMode;
use quorate_proto::{DESCRIPTORS, v1};
use quorate_testkit::internal::Channel;
use serde_json::{Value, json};
use tonic::Code;

use crate::{
    raw::call,
    sockets::{
        access::token,
        etcd::{self, DENIED, NO_USER, b},
        secured::{channel, client, files_of, grant, of_client, secured_cluster},
    },
};

const PAGE: &str = "../docs/reference/permissions.md";
const CALLERS: [&str; 4] = ["nobody", "reader", "writer", "alice"];

/// Requests by method.
type Requests = BTreeMap<&'static str, Vec<u8>>;

/// Adds a request for each method, that comes to where it is looked at who calls.
macro_rules! requests {
    ($all:ident: $($method:literal: $message:ident { $($field:ident: $value:expr),* };)+) => {$(
        // Newer messages are not exhaustive, so a struct expression cannot build them.
        let message = &mut v1::$message::default();
        $(message.$field = $value;)*
        assert!($all.insert($method, message.encode_to_vec()).is_none(), $method);
    )+};
}

fn n() -> String {
    "n".to_owned()
}

fn p() -> String {
    "n/0".to_owned()
}

fn session() -> Option<v1::SessionId> {
    Some(v1::SessionId { restore: 9, revision: 9 })
}

fn epoch() -> Option<v1::Epoch> {
    Some(v1::Epoch { restore: 9, revision: 9 })
}

/// Roles, accounts, coordinators, sessions and backups.
fn of_people(all: &mut Requests) {
    requests! { all:
        "Access/AddToken": AddTokenRequest {
            account: n(), id: n(), token: Some(v1::Token { sha256: vec![7; 32].into(), ends_ms: u64::MAX })
        };
        "Access/DeleteAccount": DeleteAccountRequest { name: n() };
        "Access/DeleteRole": DeleteRoleRequest { name: n() };
        "Access/List": ListAccessRequest {};
        "Access/PutAccount": PutAccountRequest { name: n() };
        "Access/PutRole": PutRoleRequest { name: n() };
        "Access/RevokeToken": RevokeTokenRequest { account: n(), id: n() };
        "Access/WhoAmI": WhoAmIRequest {};
        "Cluster/AddMember": AddMemberRequest { id: 1, peer_address: "127.0.0.1:1".into(), client_address: "127.0.0.1:1".into() };
        "Cluster/ListAlerts": ListAlertsRequest {};
        "Cluster/Members": MembersRequest {};
        "Cluster/PromoteMember": PromoteMemberRequest { id: 99 };
        "Cluster/RemoveMember": RemoveMemberRequest { id: 99 };
        "Cluster/Replication": StatusRequest {};
        "Cluster/Status": StatusRequest {};
        "Cluster/TransferLeader": TransferLeaderRequest { target_id: 99 };
        "Cluster/Vitals": VitalsRequest {};
        // On the wire, these begin with the same fields as EvictionService's requests.
        "Eviction/Session": CloseSessionRequest { session: session() };
        "Eviction/Worker": DrainWorkerRequest { name: n() };
        // Empty on the wire, like those of QuotaService.
        "Quota/List": ListSessionsRequest {};
        "Quota/Set": StatusRequest {};
        "Roster/ListStopped": MembersRequest {};
        "Roster/Shrink": StatusRequest {};
        // The same on the wire as the requests of SenderService.
        "Sender/Authorize": GetNetworkRequest { name: n() };
        "Sender/Check": StatusRequest {};
        "Sender/IssueTicket": StatusRequest {};
        "Token/ListUses": StatusRequest {};
        "Session/Close": CloseSessionRequest { session: session() };
        "Session/KeepAlive": KeepAliveRequest {};
        "Session/List": ListSessionsRequest {};
        "Session/ListLocks": ListLocksRequest {};
        "Session/Open": OpenSessionRequest { ttl_ms: 10_000 };
        "Export/Entries": StatusRequest {};
        "Snapshot/Save": SaveSnapshotRequest {};
    }
}

/// Networks, partitions and connections.
fn of_networks(all: &mut Requests) {
    let page = v1::ListPageRequest {
        list: Some(v1::list_page_request::List::Partitions(Default::default())),
        ..Default::default()
    };
    all.insert("List/Page", page.encode_to_vec());
    requests! { all:
        // On the wire, these requests begin with the same fields as NetworkService's.
        "Definition/Apply": ApplyNetworkRequest { name: n(), spec: Some(v1::NetworkSpec::default()) };
        "Definition/Get": GetNetworkRequest { name: n() };
        "Definition/Plan": PlanNetworkRequest { name: n(), spec: Some(v1::NetworkSpec::default()) };
        "Connection/Get": GetConnectionRequest { connection: "n/0->n/1".into() };
        "Connection/List": ListConnectionsRequest {};
        "Connection/Report": ReportConnectionsRequest { session: session(), reports: vec![v1::ConnectionReport {
            connection: "n/0->n/1".into(), from_epoch: epoch(), to_epoch: epoch(),
            seen: Some(v1::connection_report::Seen::Up(true))
        }] };
        "Connection/Retry": RetryConnectionRequest { connection: "n/0->n/1".into() };
        "Network/Apply": ApplyNetworkRequest { name: n(), spec: Some(v1::NetworkSpec::default()) };
        "Network/Delete": DeleteNetworkRequest { name: n() };
        "Network/Draw": DrawNetworkRequest { name: n() };
        "Network/Get": GetNetworkRequest { name: n() };
        "Network/List": ListNetworksRequest {};
        "Network/Plan": PlanNetworkRequest { name: n(), spec: Some(v1::NetworkSpec::default()) };
        "Network/PlanScale": PlanScaleRequest { name: n() };
        "Network/Scale": ScaleNetworkRequest { name: n() };
        // The same on the wire as the requests of OwnershipService.
        "Ownership/Cordon": DrainWorkerRequest { name: n() };
        "Ownership/Cordons": StatusRequest {};
        "Ownership/DrainServing": DrainWorkerRequest { name: n() };
        "Ownership/Holds": StatusRequest {};
        "Ownership/Loads": StatusRequest {};
        "Ownership/Pin": MovePartitionsRequest { partitions: vec![p()] };
        "Ownership/Ready": ReleasePartitionRequest { partition: p(), epoch: epoch() };
        "Ownership/Resume": MovePartitionsRequest { partitions: vec![p()] };
        "Partition/AddShards": AddShardsRequest { name: "set".into() };
        "Partition/RemoveShards": RemoveShardsRequest { name: "set".into() };
        "Partition/SyncShards": SyncShardsRequest { name: "set".into() };
        "Partition/ConnectShards": ConnectShardsRequest { from: "set".into(), to: n() };
        "Partition/DisconnectShards": ConnectShardsRequest { from: "set".into(), to: n() };
        "Partition/Balance": BalanceRequest {};
        "Partition/CreateShardSet": CreateShardSetRequest { name: "set".into(), count: 1 };
        "Partition/DeleteShardSet": DeleteShardSetRequest { name: "set".into() };
        "Partition/GetShardSet": GetShardSetRequest { name: "set".into() };
        "Partition/Heartbeat": HeartbeatRequest { set: "set".into(), name: "w".into() };
        "Partition/ListShardSets": ListShardSetsRequest {};
        "Partition/ResizeShardSet": ResizeShardSetRequest { name: "set".into(), count: 2 };
        "Partition/UpdateShardSet": UpdateShardSetRequest { name: "set".into() };
        "Partition/Explain": ExplainPartitionRequest { partition: p() };
        "Partition/List": ListPartitionsRequest {};
        "Partition/Merge": MergePartitionsRequest { partitions: vec![p(), "n/1".into()] };
        "Partition/Move": MovePartitionsRequest { partitions: vec![p()] };
        "Partition/PlanBalance": PlanBalanceRequest {};
        "Partition/PlanMerge": PlanMergeRequest { partitions: vec![p(), "n/1".into()] };
        "Partition/PlanSplit": PlanSplitRequest { partition: p(), into: 2 };
        "Partition/Release": ReleasePartitionRequest { partition: p(), epoch: epoch() };
        "Partition/Split": SplitPartitionRequest { partition: p(), into: 2 };
    }
}

/// What holders report about themselves.
fn of_holders(all: &mut Requests) {
    let mut served = v1::PartitionReport::default();
    (served.partition, served.epoch) = (p(), epoch());
    served.r#type = v1::ReportType::Serving.into();
    let mut report = v1::ReportPartitionsRequest::default();
    (report.session, report.reports) = (session(), vec![served]);
    all.insert("Holder/Report", report.encode_to_vec());
    let (mut resize, mut loss) = (v1::ResizeRequest::default(), v1::PreviewLossRequest::default());
    (resize.name, resize.count, loss.workers) = (n(), 8, vec![n()]);
    all.insert("Replica/Resize", resize.encode_to_vec());
    all.insert("Replica/PreviewLoss", loss.encode_to_vec());
    requests! { all:
        // The same on the wire as the requests of HolderService.
        "Holder/Crashed": CloseSessionRequest { session: session() };
        "Holder/Declare": CloseSessionRequest { session: session() };
        "Holder/GetShare": LeaveWorkerRequest { name: n(), session: session() };
        "Holder/ReportLinks": CloseSessionRequest { session: session() };
        "Holder/ReportPeers": ReportPeersRequest { session: session() };
        "Holder/Stop": LeaveWorkerRequest { name: n(), session: session() };
    }
}

/// Changes of pools, and leases.
fn of_pools(all: &mut Requests) {
    let (mut lease, mut enqueue, mut acquire) =
        <(v1::LeaseRequest, v1::EnqueueRequest, v1::AcquireRequest)>::default();
    lease.pool = n();
    (enqueue.request, enqueue.session, acquire.request) =
        (Some(lease.clone()), session(), Some(lease));
    all.insert("Pool/Enqueue", enqueue.encode_to_vec());
    all.insert("Pool/Acquire", acquire.encode_to_vec());
    requests! { all:
        // On the wire, these begin with the same fields as PoolService's requests.
        "Pool/Create": DeletePoolRequest { name: n() };
        "Pool/CreateIfAbsent": DeletePoolRequest { name: n() };
        "Pool/ListWaits": DeletePoolRequest { name: n() };
        "Pool/ReportUse": CloseSessionRequest { session: session() };
        "Pool/Set": DeletePoolRequest { name: n() };
    }
}

/// Keys, streams, pools and workers.
fn of_data(all: &mut Requests) {
    let selector = || {
        let target = Some(v1::selector::Target::Key("k".into()));
        Some(v1::Selector { kind: v1::Kind::Entry.into(), target })
    };
    let put = || v1::PutRequest {
        key: Some(v1::Key { kind: v1::Kind::Entry.into(), key: "k".into() }),
        value: "v".into(),
        ..Default::default()
    };
    let holder = || {
        let holder = Some(v1::allocation_holder::Holder::Partition(p()));
        Some(v1::AllocationHolder { holder })
    };
    let mut expiring = v1::ExpiringPutRequest::default();
    (expiring.key, expiring.ttl_ms) = (put().key, 3_600_000);
    all.insert("Expiry/Put", expiring.encode_to_vec());
    requests! { all:
        // On the wire, these begin with the same fields as ExpiryService's requests.
        "Expiry/Get": PutRequest { key: put().key };
        "Expiry/Transaction": TransactionRequest { success: vec![v1::Operation {
            operation: Some(v1::operation::Operation::Put(v1::PutOperation { key: put().key, ..Default::default() }))
        }] };
        "Resource/DeletePool": DeletePoolRequest { name: n() };
        "Resource/ListAllocations": ListAllocationsRequest {};
        // An empty request is the same for every list.
        "Connection/ListPaths": ListPoolsRequest {};
        "Partition/ListRoutes": ListPoolsRequest {};
        "Resource/ListGrants": ListPoolsRequest {};
        "Resource/ListPools": ListPoolsRequest {};
        "Resource/PutPool": PutPoolRequest { name: n(), pool: Some(v1::Pool::default()) };
        "Resource/Release": ReleaseAllocationRequest { allocation: "n/1".into() };
        "Resource/Request": RequestAllocationRequest { pool: n(), tenant: "unreserved".into(), holder: holder() };
        "Store/Delete": DeleteRequest { selector: selector() };
        "Store/History": KeyHistoryRequest { key: "k".into() };
        "Store/ListFolder": ListFolderRequest {};
        "Store/Pipeline": PipelineRequest { calls: vec![v1::PipelinedCall {
            cluster_id: 0,
            id: 1, timeout_ms: 5_000, request: Some(v1::pipelined_call::Request::Put(put()))
        }] };
        "Store/Put": PutRequest { key: put().key, value: put().value };
        "Store/Range": RangeRequest { selector: selector() };
        "Store/Timeline": StatusRequest {};
        "Store/Transaction": TransactionRequest { success: vec![v1::Operation {
            operation: Some(v1::operation::Operation::Put(v1::PutOperation { key: put().key, ..Default::default() }))
        }] };
        "Watch/Watch": WatchRequest { start: Some(v1::watch_request::Start::Snapshot(true)) };
        "Worker/Drain": DrainWorkerRequest { name: n() };
        "Worker/Leave": LeaveWorkerRequest { name: n() };
        "Worker/List": ListWorkersRequest {};
        "Worker/Register": RegisterWorkerRequest { name: n(), session: session(), address: "a:1".into() };
        "Worker/Report": ReportLoadsRequest { session: session(), loads: vec![v1::ObservedLoad { of: n(), load_ppm: 1 }] };
        "Worker/WhatIfLost": WhatIfLostRequest { name: n() };
    }
}

/// The methods for clients, as `Store/Put`.
fn methods() -> Vec<String> {
    let files = FileDescriptorSet::decode(DESCRIPTORS).unwrap().file;
    let services = files.into_iter().flat_map(|file| file.service);
    let services =
        services.filter(|service| !quorate_tests::OTHER_SERVICES.contains(&service.name()));
    let mut methods: Vec<_> = services
        .flat_map(|service| {
            let name = service.name().trim_end_matches("Service").to_owned();
            service.method.into_iter().map(move |method| format!("{name}/{}", method.name()))
        })
        .collect();
    methods.sort();
    methods
}

/// Each method of etcd's API with what it needs, and a request. Callers have names of their own, so that none waits.
fn of_etcd(who: &str, password: &str) -> Vec<(&'static str, &'static str, Value)> {
    let [key, lock, election] = ["k", "lock", "election"].map(|it| b(&format!("{who}/{it}")));
    let (any, own) = ("an account", "to own the lease");
    let (queue, read_queue) = ("`write` on `NAME/*`, and to own the lease", "`read` on `NAME/*`");
    let (lease, leader) = (json!({ "ID": 9 }), json!({ "leader": { "key": key, "rev": 1 } }));
    let put = json!({ "failure": [{ "request_put": { "key": key } }] });
    let pair = json!({ "name": "reader", "password": password });
    vec![
        ("Auth/AuthStatus", any, json!({})),
        ("Auth/Authenticate", "an account's name, and one of its tokens as the password", pair),
        ("Cluster/MemberList", "an account, unless `security.open_member_list` is set", json!({})),
        ("Election/Campaign", queue, json!({ "name": election })),
        ("Election/Leader", read_queue, json!({ "name": election })),
        ("Election/Observe", read_queue, json!({ "name": election })),
        ("Election/Proclaim", "`write` on the leader's key, and to own the lease", leader.clone()),
        ("Election/Resign", "`write` on the leader's key", leader),
        ("KV/Compact", "`write` on all keys", json!({ "revision": 1 })),
        ("KV/DeleteRange", "`write` on the whole range", json!({ "key": key })),
        (
            "KV/Put",
            "`write` on the key, and to own the lease it sets or keeps",
            json!({ "key": key }),
        ),
        ("KV/Range", "`read` on the whole range", json!({ "key": key })),
        ("KV/Txn", "`read` on what it compares, and what each operation needs", put),
        ("Lease/LeaseGrant", any, json!({ "TTL": 60 })),
        ("Lease/LeaseKeepAlive", own, lease.clone()),
        (
            "Lease/LeaseLeases",
            "an account; if roles limit it, it sees only its own leases",
            json!({}),
        ),
        ("Lease/LeaseRevoke", own, lease.clone()),
        ("Lease/LeaseTimeToLive", "to own the lease, and `read` on the keys it lists", lease),
        ("Lock/Lock", queue, json!({ "name": lock })),
        ("Lock/Unlock", "`write` on the key", json!({ "key": key })),
        ("Maintenance/Alarm", any, json!({})),
        ("Maintenance/Defragment", any, json!({})),
        ("Maintenance/Status", any, json!({})),
        ("Watch/Watch", "`read` on the whole range", json!({ "create_request": { "key": key } })),
    ]
}

async fn etcd_table(channels: &[Channel], password: &str) -> String {
    let mut lines = BTreeMap::new();
    for (who, channel) in CALLERS.into_iter().zip(channels) {
        for (method, needs, request) in of_etcd(who, password) {
            let cell = match etcd::over_grpc(channel, method, &request, &[]).await {
                Err(error) if error == NO_USER => "unknown",
                Err(error) if error.ends_with(DENIED) => "refused",
                _ => "yes",
            };
            let start = || format!("| `{}` | {needs} |", method.replace('/', "."));
            *lines.entry(method).or_insert_with(start) += &format!(" {cell} |");
        }
    }
    let missing = etcd::methods().find(|method| !lines.contains_key(method));
    assert_eq!(missing, None, "what does it need? Add a request");
    lines.into_values().map(|line| line + "\n").collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn every_method_needs_the_documented_permissions() {
    let dir = tempfile::tempdir().unwrap();
    let clients = ["alice", "reader", "writer"];
    let mut cluster = secured_cluster(dir.path(), 1, SecurityMode::Tls, &clients).await;
    etcd::turn_on(&mut cluster).await;
    let admin = client(&cluster, of_client(dir.path(), "alice"));
    grant(&admin, "reader", &["read keys:other/*"]).await;
    grant(&admin, "writer", &["write all"]).await;
    let address = cluster.node(1).client_address().to_string();
    let mut channels = Vec::new();
    for who in CALLERS {
        let known = files_of(dir.path(), if who == "nobody" { "alice" } else { who });
        let own = known.own.clone().filter(|_| who != "nobody");
        channels.push(channel(address.clone(), Files { own, ..known }).await);
    }

    let mut requests = Requests::new();
    for add in [of_people, of_networks, of_holders, of_pools, of_data] {
        add(&mut requests);
    }
    let mut table = String::new();
    for method in methods() {
        let message = requests.remove(method.as_str());
        let message = message.unwrap_or_else(|| panic!("what does {method} need? Add a request"));
        table += &format!("| `{}` |", method.replace('/', "Service."));
        let path = format!("/quorate.v1.{}", method.replace('/', "Service/"));
        for channel in &channels {
            let answer = call(channel, &path, message.clone()).await;
            let cell = match answer.map_err(|status| status.code()) {
                Err(Code::Unauthenticated) => "unknown",
                Err(Code::PermissionDenied) => "refused",
                _ => "yes",
            };
            table += &format!(" {cell} |");
        }
        table.push('\n');
    }
    assert!(requests.is_empty(), "there is no such method: {:?}", requests.keys());
    let password = token(&admin, "reader", "t", Duration::from_secs(3_600)).await.reveal();
    let etcd_table = etcd_table(&channels, &password).await;
    cluster.shutdown().await;
    assert_is_documented(5, &table);
    assert_is_documented(6, &etcd_table);
}

/// Compares a table with the one on the page that has so many columns.
fn assert_is_documented(columns: usize, table: &str) {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE);
    let text = fs::read_to_string(&page).unwrap();
    let rule = format!("\n|{}\n", " --- |".repeat(columns));
    let (head, known) = text.split_once(&rule).unwrap();
    let known: String = known
        .lines()
        .take_while(|line| line.starts_with('|'))
        .map(|line| format!("{line}\n"))
        .collect();
    if std::env::var_os("UPDATE_PERMISSIONS").is_some() {
        fs::write(
            &page,
            text.replace(&format!("{head}{rule}{known}"), &format!("{head}{rule}{table}")),
        )
        .unwrap();
    } else {
        assert_eq!(table, known, "UPDATE_PERMISSIONS=1 writes docs/reference/permissions.md anew");
    }
}
