//! The two tenants through etcd's API. Every method needs a row in [`rows`], or the test fails. Each row is sent over
//! gRPC and to each of its paths of the JSON gateway.

mod rows;

use std::{collections::BTreeSet, path::Path, time::Duration};

use quorate_client::access::security::{Files, Security};
use quorate_core::AccountName;
use quorate_etcd_api::etcdserverpb::{
    self as pb, watch_client::WatchClient, watch_request::RequestUnion,
};
use quorate_testkit::internal::soon;
use serde_json::{Value, json};

use super::{
    Response, fault, intrusions,
    rows::{Access, Row},
    world::{Caller, World},
};
use crate::sockets::{
    access::token,
    cluster::audit_log,
    etcd::{self, Answer, DENIED, NO_USER, b},
    secured::{channel, client, files_of, grant, of_client},
};

/// The lease of `shop`.
const OWN_LEASE: i64 = 11;
/// The lease of `payroll`.
const FOREIGN_LEASE: i64 = 77;

/// The answers over gRPC and from each path of the gateway, with where they come from.
async fn send_with(
    world: &World,
    caller: &Caller,
    (method, request): (&str, &Value),
    headers: &[(&'static str, &str)],
) -> Vec<(&'static str, Answer)> {
    let mut answers =
        vec![("gRPC", etcd::over_grpc(&caller.channel, method, request, headers).await)];
    for path in etcd::paths(method) {
        let node = world.cluster.node(1);
        answers.push((path, etcd::over_json(node, &caller.security, path, request, headers).await));
    }
    answers
}

async fn must(caller: &Caller, method: &str, request: Value) -> Value {
    let answer = etcd::over_grpc(&caller.channel, method, &request, &[]).await;
    answer.unwrap_or_else(|error| panic!("{}, {method} {request}: {error}", caller.name))
}

/// A caller without a certificate.
async fn nobody(world: &World, dir: &Path) -> Caller {
    let files = Files { own: None, ..files_of(dir, "shop") };
    let channel = channel(world.cluster.node(1).client_address().to_string(), files.clone()).await;
    let security = Security::read(files).unwrap();
    Caller { name: "nobody", channel, security, session: String::new() }
}

/// Gives each tenant its lease, and `payroll` keys with it. Returns `payroll`'s place in its election.
async fn move_in(World { shop, payroll, .. }: &World) -> Value {
    for (tenant, id) in [(shop, OWN_LEASE), (payroll, FOREIGN_LEASE)] {
        must(tenant, "Lease/LeaseGrant", json!({ "TTL": 600, "ID": id })).await;
    }
    must(payroll, "KV/Put", json!({ "key": b("shared/leased"), "lease": FOREIGN_LEASE })).await;
    let campaign =
        json!({ "name": b("payroll/election"), "lease": FOREIGN_LEASE, "value": b("secret") });
    must(payroll, "Election/Campaign", campaign).await["leader"].take()
}

fn response(answer: Answer) -> Response {
    match answer {
        Ok(value) => Response { is_refused: false, text: etcd::texts(&value) },
        Err(text) => Response { is_refused: text.ends_with(DENIED), text },
    }
}

/// Sends a row as `shop`, as the deleted account and without credentials.
async fn intrude(world: &World, nobody: &Caller, row: &Row, faults: &mut Vec<String>) {
    let Row { method, request, access } = row;
    let is_private = *access != Access::Public;
    let for_shop = matches!(access, Access::Owner | Access::Operators);
    for (caller, must_be_refused) in [(&world.shop, for_shop), (&world.deleted, is_private)] {
        for (way, answer) in send_with(world, caller, (method, request), &[]).await {
            let must_succeed = *access == Access::Accounts && !must_be_refused;
            let failure = answer.clone().err().filter(|_| must_succeed);
            let found = failure.or_else(|| fault(&response(answer), &Value::Null, must_be_refused));
            let name = caller.name;
            faults.extend(found.map(|it| format!("{name}, {way} {method} {request}: {it}")));
        }
    }
    for (way, answer) in send_with(world, nobody, (method, request), &[]).await {
        if is_private && answer != Err(NO_USER.to_owned()) {
            faults.push(format!("nobody, {way} {method} {request}: {answer:?}"));
        }
    }
}

/// Sends a row as `payroll`. Its own succeed, which shows that they are valid; repeated, they may find nothing left.
async fn replay(world: &World, row: &Row, faults: &mut Vec<String>) {
    let Row { method, request, access } = row;
    for (way, answer) in send_with(world, &world.payroll, (method, request), &[]).await {
        let has_failed = way == "gRPC" && answer.is_err();
        let Response { is_refused, text } = response(answer);
        if if *access == Access::Owner { has_failed || is_refused } else { !is_refused } {
            faults.push(format!("payroll, {way} {method} {request}: {text}"));
        }
    }
}

/// The ids in each answer to `LeaseLeases`.
async fn leases(world: &World, caller: &Caller) -> BTreeSet<i64> {
    let answers = send_with(world, caller, ("Lease/LeaseLeases", &json!({})), &[]).await;
    let leases =
        answers.into_iter().flat_map(|it| it.1.unwrap()["leases"].as_array().unwrap().clone());
    leases.map(|lease| lease["ID"].as_str().unwrap().parse().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn tenants_are_apart_and_strangers_can_do_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::new(dir.path()).await;
    let (nobody, leader) = (nobody(&world, dir.path()).await, move_in(&world).await);
    let before = world.cluster.node(1).coordinator().view().state.revision();
    let rows = rows::all(&leader, before.get());
    let missing: Vec<_> =
        etcd::methods().filter(|it| rows.iter().all(|row| row.method != *it)).collect();
    assert!(missing.is_empty(), "add rows for these methods: {missing:?}");

    let (own, foreign) = (leases(&world, &world.shop).await, leases(&world, &world.payroll).await);
    assert!(own.contains(&OWN_LEASE) && foreign.contains(&FOREIGN_LEASE), "{own:?} {foreign:?}");
    assert!(own.is_disjoint(&foreign), "{own:?} {foreign:?}");

    let mut faults = Vec::new();
    for row in &rows {
        intrude(&world, &nobody, row, &mut faults).await;
    }
    faults.extend(intrusions(&world, before));
    for row in rows.iter().filter(|it| matches!(it.access, Access::Owner | Access::Operators)) {
        replay(&world, row, &mut faults).await;
    }
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
    world.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_administrator_revokes_the_lease_of_another_account() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::new(dir.path()).await;
    move_in(&world).await;
    let address = world.cluster.node(1).client_address().to_string();
    let channel = channel(address, files_of(dir.path(), "alice")).await;
    for method in ["Lease/LeaseTimeToLive", "Lease/LeaseRevoke"] {
        etcd::over_grpc(&channel, method, &json!({ "ID": FOREIGN_LEASE }), &[]).await.unwrap();
    }
    let left = must(&world.payroll, "Lease/LeaseTimeToLive", json!({ "ID": FOREIGN_LEASE })).await;
    assert_eq!(left["TTL"], "-1");
    world.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_watch_ends_with_its_role_and_refusals_are_audited() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::new(dir.path()).await;
    let admin = client(&world.cluster, of_client(dir.path(), "alice"));
    let create = |key: &'static str| {
        let create = pb::WatchCreateRequest { key: key.into(), ..Default::default() };
        pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    };
    let requests = tokio_stream::iter(["payroll/key", "shop/key"].map(create));
    let opened = WatchClient::new(world.shop.channel.clone()).watch(requests).await;
    let mut responses = opened.unwrap().into_inner();
    let mut next = async || soon("a watch response", responses.message()).await.unwrap();
    let (refused, created) = (next().await.unwrap(), next().await.unwrap());
    assert!(refused.canceled && refused.cancel_reason.ends_with(DENIED), "{refused:?}");
    assert!(created.created && !created.canceled, "{created:?}");
    admin.put("payroll/key", "secret").await.unwrap();
    admin.put("shop/key", "seen").await.unwrap();
    assert_eq!(next().await.unwrap().events[0].kv.as_ref().unwrap().value, "seen");

    admin.put_account(&AccountName::new("shop").unwrap(), []).await.unwrap();
    admin.put("shop/key", "secret").await.unwrap();
    let ended = next().await.unwrap();
    assert!(ended.canceled && ended.cancel_reason.ends_with(DENIED), "{ended:?}");
    assert_eq!((ended.watch_id, ended.events, next().await), (created.watch_id, vec![], None));

    let (key, node) = (json!({ "key": b("payroll/key") }), world.cluster.node(1));
    etcd::over_grpc(&world.shop.channel, "KV/Range", &key, &[]).await.unwrap_err();
    etcd::over_json(node, &world.shop.security, "kv/put", &key, &[]).await.unwrap_err();
    let log = audit_log();
    for call in ["Watch/Watch", "KV/Range", "KV/Put"] {
        // The line has the real cause, which the caller is not told.
        let parts = [r#"account="shop""#, call, "keys:payroll/key"];
        let is_logged = log.lines().any(|line| parts.iter().all(|it| line.contains(it)));
        assert!(is_logged, "{call} is not in:\n{log}");
    }
    world.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn compacting_needs_the_right_to_write_all_keys() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::new(dir.path()).await;
    let admin = client(&world.cluster, of_client(dir.path(), "alice"));
    let request = json!({ "revision": 2 });
    grant(&admin, "shop", &["read all", "admin keys:shop/*"]).await;
    let refused = etcd::over_grpc(&world.shop.channel, "KV/Compact", &request, &[]).await;
    assert_eq!(refused, Err(DENIED.to_owned()));
    grant(&admin, "shop", &["write keys"]).await;
    must(&world.shop, "KV/Compact", request).await;
    world.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_token_is_the_password_of_its_own_account_only() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::new(dir.path()).await;
    let admin = client(&world.cluster, of_client(dir.path(), "alice"));
    let nobody = nobody(&world, dir.path()).await;
    let secret = token(&admin, "shop", "t", Duration::from_secs(3_600)).await.reveal();
    let unknown = quorate_tls::Secret::generate("shop").unwrap().reveal();
    let expect = async |call: (&str, &Value), headers: &[_], expected: Result<&str, &str>| {
        for (way, answer) in send_with(&world, &nobody, call, headers).await {
            let is_expected = match (&answer, expected) {
                (Ok(value), Ok(text)) => etcd::texts(value).contains(text),
                (Err(error), Err(text)) => error.contains(text),
                _ => false,
            };
            assert!(is_expected, "{way} {call:?} {headers:?}: {answer:?}, not {expected:?}");
        }
    };
    let wrong = Err("authentication failed");
    for (name, password, expected) in [
        ("shop", secret.as_str(), Ok(secret.as_str())),
        ("payroll", &secret, wrong),
        ("shop", &unknown, wrong),
        ("shop", "", wrong),
    ] {
        let pair = json!({ "name": name, "password": password });
        expect(("Auth/Authenticate", &pair), &[], expected).await;
    }
    let [own, foreign] = ["shop/key", "payroll/key"].map(|key| json!({ "key": b(key) }));
    let bearer = format!("Bearer {secret}");
    for header in [("token", &*secret), ("authorization", &secret), ("authorization", &bearer)] {
        expect(("KV/Range", &own), &[header], Ok("shop/key")).await;
        expect(("KV/Range", &foreign), &[header], Err(DENIED)).await;
    }
    expect(("KV/Range", &own), &[("token", &unknown)], Err("invalid auth token")).await;
    world.cluster.shutdown().await;
}
