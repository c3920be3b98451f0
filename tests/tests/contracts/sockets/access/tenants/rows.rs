//! The requests that aim at `payroll`, and who may make each. `payroll` finally sends its own in this order, so
//! those that destroy something come last.

use quorate_core::{Epoch, Kind};
use serde_json::{Value, json};

use self::Access::{Accounts, Filtered, Operators, Owner, Public};
use super::world::{World, spec};
use crate::raw::METHODS;

/// Who may make a request. No response may show `shop` what is `payroll`'s.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// `payroll`, and not `shop`.
    Owner,
    /// Neither tenant.
    Operators,
    /// Both tenants.
    Accounts,
    /// It depends on the request; the response is still checked.
    Filtered,
    /// Also a caller without an account.
    Public,
}

pub(super) struct Row {
    pub(super) method: &'static str,
    pub(super) request: Value,
    pub(super) access: Access,
}

/// Each HTTP route with a path that it serves. The calls below `/v1/` are the rows of the RPCs.
pub(super) const ROUTES: [(&str, &str, Access); 8] = [
    ("/", "/", Public),
    ("/page/{file}", "/page/main.js", Public),
    ("/live", "/live", Public),
    ("/ready", "/ready", Public),
    ("/v1", "/v1", Public),
    ("/v1/{*call}", "/v1/cluster/members", Operators),
    ("/health", "/health", Operators),
    ("/metrics", "/metrics", Operators),
];

macro_rules! rows {
    ($($access:ident $method:literal $request:tt)+) => {
        vec![$(Row { method: $method, request: json!($request), access: $access }),+]
    };
}
pub(super) use rows;

pub(super) fn all(world: &World) -> Vec<Row> {
    let kinds = Kind::ALL.into_iter().flat_map(of_kind);
    let parts = [
        of_cluster(),
        of_watches(),
        of_views(),
        of_store(world),
        of_leases(world),
        of_pools(world),
        of_plans(),
        of_shard_sets(),
    ];
    let last = [of_networks(world), of_workers(world)];
    let rows = kinds.chain(parts.into_iter().chain(last).flatten());
    rows.flat_map(|row| paged(&row).into_iter().chain([row])).collect()
}

/// The same request through `ListService`, if it is that of a list.
fn paged(row: &Row) -> Option<Row> {
    METHODS.get(row.method)?.fields().iter().find(|name| *name == "page_token")?;
    let list = match row.method.split_once('/')? {
        (_, "list-routes" | "list-grants" | "list-paths") => return None,
        ("access", _) => "access".to_owned(),
        (service, "list") => format!("{service}s"),
        (_, method) => method.trim_start_matches("list-").replace('-', "_"),
    };
    Some(Row { method: "list/page", request: json!({ list: row.request }), access: row.access })
}

/// Every way to read all records of a kind.
fn of_kind(kind: Kind) -> Vec<Row> {
    let kind = kind.as_str();
    let all = json!({ "kind": kind, "prefix": "" });
    rows! {
        Filtered "store/range" { "selector": all }
        Accounts "store/timeline" {}
        Filtered "store/transaction" { "success": [{ "get": { "selector": all } }] }
        Filtered "watch" { "snapshot": true, "filter": { "kinds": [kind] } }
        Accounts "watch" { "snapshot": true, "filter": { "kinds": [kind], "worker": "wb" } }
    }
}

fn of_cluster() -> Vec<Row> {
    let token = json!({ "sha256": "0123456789abcdef0123456789abcdef", "ends_ms": 1_u64 << 50 });
    rows! {
        Operators "access/add-token" { "account": "payroll", "id": "t", "token": token }
        Operators "access/delete-account" { "name": "payroll" }
        Operators "access/delete-role" { "name": "payroll" }
        Operators "access/list" {}
        Operators "token/list-uses" {}
        Operators "access/put-account" { "name": "shop", "roles": ["payroll"] }
        Operators "access/put-role" { "name": "shop", "role": { "permissions": ["admin all"] } }
        Operators "access/revoke-token" { "account": "payroll", "id": "t" }
        Public "access/who-am-i" {}
        Operators "cluster/add-member" { "peer_address": "127.0.0.1:1", "client_address": "127.0.0.1:1" }
        Operators "cluster/list-alerts" {}
        Operators "cluster/members" {}
        Operators "cluster/promote-member" { "id": 9 }
        Operators "cluster/remove-member" { "id": 9 }
        Accounts "cluster/replication" {}
        Accounts "cluster/status" {}
        Operators "cluster/transfer-leader" {}
        Operators "cluster/vitals" {}
        Operators "roster/list-stopped" {}
        Operators "roster/shrink" { "ids": [9] }
        Accounts "quota/list" {}
        Operators "quota/set" { "prefix": "payroll/", "bytes_max": 1 }
        Operators "snapshot/save" {}
        Owner "export/entries" { "prefix": "payroll/" }
    }
}

fn of_watches() -> Vec<Row> {
    // The changes of `wb` name their author.
    let kinds: Vec<_> =
        Kind::ALL.into_iter().filter(|it| *it != Kind::Worker).map(Kind::as_str).collect();
    rows! {
        Accounts "watch" { "from_revision": 1, "with_previous": true, "filter": { "kinds": kinds } }
        Owner "watch" { "from_revision": 1, "filter": { "kinds": ["entry"], "key_prefix": "payroll/" } }
        Owner "watch" { "from_revision": 1, "filter": { "network": "payroll" } }
        Owner "watch" { "from_revision": 1, "filter": { "key_prefix": "payroll/" } }
        Owner "watch" { "snapshot": true, "filter": { "kinds": ["allocation"], "key_prefix": "payroll/" } }
        Accounts "watch" { "snapshot": true }
        Owner "watch" { "from_revision": 1, "filter": { "partition": "payroll/0" } }
        Owner "watch" { "snapshot": true, "filter": { "worker": "wb", "network": "payroll" } }
        Owner "watch" { "snapshot": true, "filter": { "worker": "wb", "partition": "payroll/0" } }
        Accounts "watch" { "from_revision": 1, "with_previous": true, "filter": { "worker": "wb", "kinds": ["partition"] } }
        Accounts "watch" { "snapshot": true, "filter": { "worker": "wb", "key_prefix": "p" } }
        Accounts "watch" { "snapshot": true, "filter": { "network": "shop", "partition": "payroll/0" } }
        Accounts "watch" { "from_revision": 1, "filter": { "network": "shop" } }
    }
}

fn of_views() -> Vec<Row> {
    let views = ["route", "grant", "path"];
    rows! {
        Accounts "partition/list-routes" { "with_holds": true }
        Accounts "partition/list-routes" { "worker": "wb" }
        Accounts "partition/list-routes" { "former_owner": "wb" }
        Owner "partition/list-routes" { "network": "payroll" }
        Owner "partition/list-routes" { "partition": "payroll/0" }
        Accounts "connection/list-paths" {}
        Owner "connection/list-paths" { "partition": "payroll/0" }
        Accounts "resource/list-grants" { "with_waits": true }
        Owner "resource/list-grants" { "pool": "payroll" }
        Accounts "watch" { "snapshot": true, "filter": { "kinds": views } }
        Accounts "watch" { "from_revision": 1, "with_previous": true, "filter": { "kinds": views } }
        Accounts "watch" { "snapshot": true, "filter": { "kinds": views, "worker": "wb" } }
        Accounts "watch" { "snapshot": true, "filter": { "kinds": ["grant"], "network": "payroll" } }
        Owner "watch" { "snapshot": true, "filter": { "kinds": views, "network": "payroll" } }
        Owner "watch" { "snapshot": true, "filter": { "kinds": ["grant"], "key_prefix": "payroll/" } }
    }
}

fn of_store(world: &World) -> Vec<Row> {
    let (session, epoch) = (&world.payroll.session, &world.epoch);
    let key = json!({ "selector": "payroll/key" });
    let token = Epoch::parse(epoch).unwrap().token();
    rows! {
        Owner "store/range" { "selector": "payroll/key" }
        Owner "store/history" { "key": "payroll/key" }
        Owner "store/list-folder" { "prefix": "payroll/" }
        Operators "store/list-folder" {}
        Owner "store/range" { "selector": { "prefix": "networks/payroll/" }, "count_only": true }
        Operators "store/range" { "selector": { "bounds": { "start": "a", "end": "shop/z" } } }
        Owner "store/pipeline" { "calls": [{ "id": 1, "timeout_ms": 9_000, "range": key }] }
        Owner "store/transaction" { "success": [{ "get": key }] }
        Owner "store/transaction" { "failure": [{ "get": key }] }
        Owner "store/transaction" { "preconditions": [{ "target": "payroll/key", "exists": true }] }
        Owner "store/transaction" { "guards": [{ "session": session }] }
        Owner "store/transaction" { "guards": [{ "partition": { "partition": "payroll/0", "epoch": epoch } }] }
        Owner "store/transaction" { "guards": [{ "token": { "partition": "payroll/0", "token": token } }] }
        Accounts "store/transaction" {}
        Owner "expiry/get" { "key": "payroll/key" }
        Owner "expiry/put" { "key": "payroll/brief", "ttl_ms": 3_600_000 }
        Operators "expiry/put" { "key": "shop/key", "session": session, "ttl_ms": 3_600_000 }
        Owner "expiry/transaction" { "success": [{ "put": { "key": "payroll/brief" } }], "success_ttl_ms": [3_600_000] }
        Operators "store/put" { "key": "shop/key", "session": session }
        Owner "store/put" { "key": "payroll/key", "value": "v", "return_previous": true }
        Owner "store/delete" { "selector": "networks/payroll/state/k", "return_previous": true }
    }
}

fn of_leases(world: &World) -> Vec<Row> {
    let lease =
        |tenant: &str| json!({ "pool": "shared", "tenant": tenant, "amount": { "gpu": 1 } });
    let [own, foreign] = [&world.shop.session, &world.payroll.session];
    rows! {
        Operators "pool/create" { "name": "shared" }
        Operators "pool/set" { "name": "shared", "grace_ms": 1 }
        Operators "pool/create-if-absent" { "name": "shared" }
        Owner "pool/create-if-absent" { "name": "payroll" }
        Owner "pool/create" { "name": "payroll", "capacity": { "gpu": 1 } }
        Owner "pool/set" { "name": "payroll", "grace_ms": 1 }
        Owner "pool/list-waits" { "pool": "payroll" }
        Operators "pool/enqueue" { "request": lease("payroll"), "session": own }
        Operators "pool/enqueue" { "request": lease("shop"), "session": foreign }
        Owner "pool/enqueue" { "request": lease("payroll"), "session": foreign }
        Owner "pool/acquire" { "session": foreign }
        Operators "pool/acquire" { "request": lease("payroll") }
        Owner "pool/report-use" { "session": foreign }
    }
}

fn of_pools(world: &World) -> Vec<Row> {
    let request = |tenant: &str, holder: Value| json!({ "pool": "shared", "tenant": tenant, "amount": { "gpu": 2 }, "holder": holder });
    let [own, foreign] = [&world.shop, &world.payroll].map(|it| json!({ "session": it.session }));
    let partition = json!({ "partition": "payroll/0" });
    let mut charged = spec("p");
    charged["policy"] = json!({ "pool": "shared", "tenant": "payroll" });
    rows! {
        Accounts "resource/list-pools" {}
        Owner "resource/list-pools" { "name": "payroll" }
        Accounts "resource/list-allocations" {}
        Owner "resource/list-allocations" { "pool": "payroll" }
        Operators "resource/request" (request("payroll", own))
        Operators "resource/request" (request("shop", foreign.clone()))
        Operators "resource/request" (request("shop", partition))
        Owner "resource/request" (request("payroll", foreign))
        Operators "network/apply" { "name": "shop-charged", "spec": charged }
        Operators "definition/apply" { "name": "shop-charged", "spec": charged }
        Owner "resource/release" { "allocation": world.allocations[0] }
        Owner "resource/release" { "allocation": world.allocations[1] }
        Operators "resource/put-pool" { "name": "shared", "pool": {} }
        Owner "resource/put-pool" { "name": "payroll", "pool": {} }
        Owner "resource/delete-pool" { "name": "payroll" }
    }
}

/// Plans are computed from the whole cluster.
fn of_plans() -> Vec<Row> {
    rows! {
        Owner "network/plan" { "name": "payroll", "spec": spec("p") }
        Accounts "network/plan" { "name": "shop-new", "spec": spec("p") }
        Owner "definition/plan" { "name": "payroll", "spec": spec("p") }
        Accounts "definition/plan" { "name": "shop-new", "spec": spec("p") }
        Owner "network/plan-scale" { "name": "payroll" }
        Accounts "network/plan-scale" { "name": "shop" }
        Owner "partition/explain" { "partition": "payroll/0" }
        Accounts "partition/explain" { "partition": "shop/0" }
        Owner "partition/plan-split" { "partition": "payroll/0", "into": 2 }
        Owner "partition/plan-merge" { "partitions": ["payroll/0", "payroll/1"] }
        Accounts "partition/plan-balance" {}
        Operators "partition/balance" {}
        Accounts "worker/what-if-lost" { "name": "wb" }
        Accounts "replica/preview-loss" { "workers": ["wb"] }
        Operators "replica/resize" { "name": "payroll", "count": 8 }
    }
}

fn of_shard_sets() -> Vec<Row> {
    let set = "payroll-set";
    rows! {
        Owner "partition/create-shard-set" { "name": set, "count": 2 }
        Accounts "partition/list-shard-sets" {}
        Owner "partition/get-shard-set" { "name": set }
        Owner "partition/update-shard-set" { "name": set, "options": { "standbys": 1 } }
        Owner "partition/resize-shard-set" { "name": set, "count": 2 }
        Owner "partition/resize-shard-set" { "name": set, "count": 2, "dry_run": true }
        Owner "partition/heartbeat" { "set": set, "name": "a" }
        Owner "partition/heartbeat" { "set": set, "name": "a", "leaving": true }
        Operators "partition/heartbeat" { "set": set, "name": "b" }
        Owner "partition/create-shard-set" { "name": "payroll-named", "named": true }
        Owner "partition/add-shards" { "name": "payroll-named", "names": ["a", "b"] }
        Owner "partition/sync-shards" { "name": "payroll-named", "names": ["a"], "dry_run": true }
        Owner "partition/sync-shards" { "name": "payroll-named", "names": ["a"] }
        Owner "partition/add-shards" { "name": "payroll-named", "names": ["a"], "needs": { "gpu": 1 } }
        Owner "partition/connect-shards" { "from": "payroll-named/a", "to": set }
        Operators "partition/connect-shards" { "from": "shop-set", "to": set }
        Owner "partition/disconnect-shards" { "from": "payroll-named/a", "to": set }
        Owner "ownership/pin" { "partitions": ["payroll-named/a"], "alone": true }
        Operators "partition/create-shard-set" { "name": "shop-pooled", "count": 1, "pool": "payroll", "needs": { "gpu": 1 } }
        Owner "partition/remove-shards" { "name": "payroll-named", "names": ["a"] }
        Owner "partition/delete-shard-set" { "name": set }
    }
}

fn of_networks(world: &World) -> Vec<Row> {
    let (connection, epoch) = ("payroll/0->payroll/1", &world.epoch);
    let report =
        json!({ "connection": connection, "from_epoch": epoch, "to_epoch": epoch, "up": true });
    rows! {
        Accounts "network/list" {}
        Owner "network/get" { "name": "payroll" }
        Owner "network/draw" { "name": "payroll" }
        Owner "definition/get" { "name": "payroll" }
        Owner "connection/list" { "partition": "payroll/0" }
        Owner "connection/list" { "network": "payroll" }
        Accounts "connection/list" { "network": "shop", "partition": "payroll/0" }
        Owner "connection/get" { "connection": connection }
        Owner "connection/report" { "session": world.payroll.session, "reports": [report] }
        Operators "connection/report" { "session": world.shop.session, "reports": [report] }
        Owner "connection/retry" { "connection": connection }
        Accounts "ownership/holds" {}
        Owner "ownership/holds" { "network": "payroll" }
        Owner "ownership/holds" { "partition": "payroll/0" }
        Filtered "ownership/holds" { "network": "shop", "partition": "payroll/0" }
        Accounts "ownership/loads" {}
        Owner "ownership/loads" { "network": "payroll" }
        Accounts "ownership/loads" { "network": "shop" }
        Owner "ownership/pin" { "partitions": ["payroll/0"] }
        Owner "ownership/resume" { "partitions": ["payroll/0"] }
        Owner "ownership/ready" { "partition": "payroll/0", "session": world.payroll.session }
        Accounts "partition/list" {}
        Owner "partition/list" { "network": "payroll" }
        Accounts "partition/move" { "partitions": ["shop/0"], "target": "wb" }
        Owner "partition/move" { "partitions": ["payroll/1"] }
        Owner "partition/release" { "partition": "payroll/0", "epoch": epoch }
        Owner "partition/merge" { "partitions": ["payroll/0", "payroll/1"] }
        Owner "partition/split" { "partition": "payroll/0", "into": 2 }
        Owner "network/scale" { "name": "payroll" }
        Owner "network/apply" { "name": "payroll", "spec": spec("p") }
        Owner "definition/apply" { "name": "payroll", "spec": spec("q") }
        Owner "network/delete" { "name": "payroll" }
    }
}

fn of_workers(world: &World) -> Vec<Row> {
    let [own, foreign] = [&world.shop.session, &world.payroll.session];
    let failed = json!({ "partition": "payroll/0", "type": "failed", "epoch": world.epoch });
    let kept = json!({ "partition": "payroll/0", "epoch": world.epoch });
    rows! {
        Accounts "worker/list" {}
        Owner "sender/authorize" { "network": "payroll" }
        Accounts "sender/issue-ticket" { "worker_session": foreign }
        Accounts "sender/check" { "worker_session": foreign, "senders": [{ "network": "payroll" }] }
        Operators "worker/register" { "name": "wb", "session": own, "address": "a:1" }
        Operators "worker/register" { "name": "wa", "session": foreign, "address": "a:1" }
        Owner "worker/report" { "session": foreign, "loads": [{ "of": "wb", "load_ppm": 1 }] }
        Operators "worker/report" { "session": own, "loads": [{ "of": "payroll/0", "load_ppm": 1 }] }
        Operators "worker/report" { "session": own, "throughput": [{ "partition": "payroll/0", "throughput": {} }] }
        Owner "holder/declare" { "session": foreign }
        Owner "holder/report" { "session": foreign, "reports": [failed] }
        Operators "holder/report" { "session": own, "reports": [failed] }
        Owner "holder/report-links" { "session": foreign }
        Owner "holder/report-peers" { "session": foreign }
        Accounts "holder/report-peers" { "session": own, "peers": [{ "partition": "payroll/0", "token": 1, "up": true }] }
        Operators "holder/stop" { "worker": "wb", "session": own }
        Owner "holder/stop" { "worker": "wb", "session": foreign }
        Owner "holder/get-share" { "worker": "wb", "session": foreign }
        Operators "holder/get-share" { "worker": "wb", "session": own, "kept": [kept] }
        Operators "holder/crashed" { "session": foreign }
        Accounts "ownership/cordons" {}
        Owner "ownership/cordon" { "name": "wb" }
        Owner "ownership/drain-serving" { "name": "wb" }
        Owner "worker/drain" { "name": "wb" }
        Accounts "session/list" {}
        Accounts "session/list-locks" {}
        Owner "session/list-locks" { "prefix": "payroll/" }
        Accounts "session/open" { "ttl_ms": 600_000 }
        Owner "session/keep-alive" { "sessions": [foreign] }
        Operators "session/keep-alive" { "sessions": [world.deleted.session] }
        Operators "session/close" { "session": world.deleted.session }
        Operators "eviction/session" { "session": foreign }
        Owner "eviction/worker" { "name": "wb" }
        Owner "worker/leave" { "name": "wb", "session": foreign }
        Owner "session/close" { "session": foreign }
    }
}
