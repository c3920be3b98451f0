//! The cluster of the two tenants. All that is `payroll`'s has that word in its name, or `secret` in its content. The
//! exception is its worker `wb`, which `read workers` shows to every tenant, with the authors of its changes.

use std::path::Path;

use quorate_client::{Client, access::security::Security};
use quorate_core::{AccountName, PartitionId};
use quorate_node::config::SecurityMode;
use quorate_testkit::{
    TestCluster,
    internal::{Channel, until},
};
use serde_json::{Value, json};

use crate::{
    raw::must,
    sockets::{
        etcd,
        secured::{channel, client, files_of, grant, of_client, secured_cluster},
    },
};

pub(super) struct World {
    pub(super) cluster: TestCluster,
    pub(super) admin: Client,
    pub(super) shop: Caller,
    pub(super) payroll: Caller,
    /// Its account could do everything.
    pub(super) deleted: Caller,
    /// A second session of `payroll`, for sequence numbers.
    pub(super) retry_session: String,
    /// The epoch of `payroll/0`.
    pub(super) epoch: String,
    /// `payroll`'s allocations of the shared pool: of its session, and of its partition.
    pub(super) allocations: Vec<String>,
}

pub(super) struct Caller {
    pub(super) name: &'static str,
    pub(super) channel: Channel,
    pub(super) security: Security,
    /// It holds the caller's worker.
    pub(super) session: String,
}

/// A network of four processes in two partitions.
pub(super) fn spec(process: &str) -> Value {
    let id = |at: u32| format!("{process}{at}");
    let process =
        |at| json!({ "id": id(at), "component": "c", "parallelism_min": 1, "parallelism_max": 2 });
    let edge = |at| json!({ "from": id(at), "to": id(at + 1), "rate": 1 });
    let (processes, connections) = ([0, 1, 2, 3].map(process), [0, 1, 2].map(edge));
    json!({ "processes": processes, "connections": connections, "policy": { "partitions": 2 } })
}

/// Gives a tenant its own names, and the use of one more pool.
pub(super) async fn allow(admin: &Client, tenant: &str, worker: &str, pool: &str) {
    let all = [
        format!("admin keys:{tenant}/*"),
        format!("admin networks:{tenant}*"),
        format!("admin pools:{tenant}"),
        format!("admin workers:{worker}"),
        format!("write workers:{tenant}-set.a"),
        format!("write pools:{pool}"),
        "read workers".to_owned(),
        "write keys:shared/*".to_owned(),
    ];
    grant(admin, tenant, &all.each_ref().map(String::as_str)).await;
}

async fn open_session(channel: &Channel, label: &str) -> String {
    let opened = must(channel, "session/open", json!({ "ttl_ms": 600_000, "label": label })).await;
    opened["session"].as_str().unwrap().to_owned()
}

impl Caller {
    async fn new(cluster: &TestCluster, dir: &Path, name: &'static str) -> Self {
        let address = cluster.node(1).client_address().to_string();
        let channel = channel(address, files_of(dir, name)).await;
        let session = open_session(&channel, name).await;
        Self { name, channel, security: of_client(dir, name), session }
    }

    /// Creates the tenant's worker, key, lock, pool and networks, one of which no worker can run.
    async fn move_in(&self, worker: &str, content: &str) {
        let Self { name, channel, session, .. } = self;
        let mut unplaced = spec(content);
        unplaced["processes"][0]["requires"] = json!({ "zone": content });
        let pool = json!({ "capacity": { "gpu": 1 }, "tenants": { content: { "weight": 1 } } });
        for (method, request) in [
            ("worker/register", json!({ "name": worker, "session": session, "address": "a:1" })),
            ("store/put", json!({ "key": format!("{name}/key"), "value": content })),
            ("store/put", json!({ "key": format!("networks/{name}/state/k"), "value": content })),
            ("store/put", json!({ "key": format!("{name}/job/{session}/0"), "session": session })),
            ("resource/put-pool", json!({ "name": name, "pool": pool })),
            ("partition/create-shard-set", json!({ "name": format!("{name}-set"), "count": 2 })),
            ("network/apply", json!({ "name": name, "spec": spec(content) })),
            ("network/apply", json!({ "name": format!("{name}-unplaced"), "spec": unplaced })),
        ] {
            must(channel, method, request).await;
        }
    }
}

impl World {
    pub(super) async fn new(dir: &Path) -> Self {
        let clients = ["alice", "shop", "payroll", "deleted"];
        let mut cluster = secured_cluster(dir, 1, SecurityMode::Tls, &clients).await;
        etcd::turn_on(&mut cluster).await;
        let admin = client(&cluster, of_client(dir, "alice"));
        allow(&admin, "shop", "wa", "shared").await;
        allow(&admin, "payroll", "wb", "shared").await;
        grant(&admin, "deleted", &["admin all"]).await;
        let shop = Caller::new(&cluster, dir, "shop").await;
        let payroll = Caller::new(&cluster, dir, "payroll").await;
        let deleted = Caller::new(&cluster, dir, "deleted").await;
        let tenants = json!({ "shop": { "weight": 1 }, "payroll": { "weight": 1 } });
        let pool = json!({ "capacity": { "gpu": 1 }, "tenants": tenants });
        must(&deleted.channel, "resource/put-pool", json!({ "name": "shared", "pool": pool }))
            .await;
        admin.delete_account(&AccountName::new("deleted").unwrap()).await.unwrap();
        shop.move_in("wa", "p").await;
        payroll.move_in("wb", "secret").await;

        let mut allocations = Vec::new();
        for holder in [json!({ "session": payroll.session }), json!({ "partition": "payroll/0" })] {
            // They exceed the capacity, so they keep waiting and are released without an epoch.
            let request = json!({
                "pool": "shared", "tenant": "payroll", "amount": { "gpu": 2 }, "holder": holder
            });
            let requested = must(&payroll.channel, "resource/request", request).await;
            allocations.push(requested["allocation"].as_str().unwrap().to_owned());
        }
        let (id, one) = (PartitionId::parse("payroll/0").unwrap(), cluster.node(1).coordinator());
        let granted = async || one.view().state.partition(&id).unwrap().epoch;
        let epoch = until("payroll/0 is granted", granted).await.to_string();
        let retry_session = open_session(&payroll.channel, "secret").await;
        Self { cluster, admin, shop, payroll, deleted, retry_session, epoch, allocations }
    }
}
