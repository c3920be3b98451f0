//! Two tenants on one cluster (29): `shop` can neither see nor change what is `payroll`'s, and a deleted account can
//! do nothing.
//!
//! Every RPC, field of a watch filter and HTTP route needs a row in [`rows`], or the test fails. Each row is sent over
//! gRPC and over HTTP. [`etcd`] does the same for etcd's API.

mod etcd;
mod rows;
mod shares;
mod world;

use std::{collections::BTreeSet, fs, path::Path};

use prost::Message as _;
use prost_types::FileDescriptorSet;
use quorate_core::{Kind, Record, Revision};
use quorate_proto::DESCRIPTORS;
use serde_json::{Value, json};
use tonic::Code;

use self::{
    rows::{Access, ROUTES, Row},
    world::{Caller, World},
};
use crate::{
    raw::{METHODS, send},
    sockets::secured::{ask, get},
};

/// What a caller got back.
struct Response {
    is_refused: bool,
    text: String,
}

async fn over_grpc(caller: &Caller, method: &str, request: &Value) -> Response {
    match send(&caller.channel, method, request).await {
        Ok(bytes) => Response { is_refused: false, text: String::from_utf8_lossy(&bytes).into() },
        Err(status) => {
            let text =
                format!("{} {}", status.message(), String::from_utf8_lossy(status.details()));
            Response { is_refused: status.code() == Code::PermissionDenied, text }
        }
    }
}

async fn over_http(world: &World, caller: &Caller, method: &str, request: &Value) -> Response {
    let node = world.cluster.node(1);
    let (what, host) = (format!("POST /v1/{method}"), format!("Host: {}", node.metrics_address()));
    let (code, text) = ask(node, &caller.security, &what, &[&host], &request.to_string()).await;
    // A pipelined call has its status in the response.
    Response { is_refused: code == 403 || text.contains(r#""code":7"#), text }
}

/// What is wrong with a response to somebody who is not `payroll`. It may repeat a name from the request.
fn fault(response: &Response, request: &Value, must_be_refused: bool) -> Option<String> {
    let is_leaked =
        |word: &&str| response.text.contains(word) && !request.to_string().contains(word);
    match ["payroll", "secret"].into_iter().find(is_leaked) {
        Some(word) => Some(format!("shows {word:?}: {:?}", response.text)),
        None if must_be_refused && !response.is_refused => {
            Some(format!("was not refused: {:?}", response.text))
        }
        None => None,
    }
}

/// Sends every row as `shop` and as the deleted account.
async fn intrude(world: &World, rows: &[&Row], faults: &mut Vec<String>) {
    for Row { method, request, access } in rows {
        let for_shop = matches!(access, Access::Owner | Access::Operators);
        let callers = [(&world.shop, for_shop), (&world.deleted, *access != Access::Public)];
        for (caller, must_be_refused) in callers {
            let grpc = over_grpc(caller, method, request).await;
            let http = over_http(world, caller, method, request).await;
            for (transport, response) in [("gRPC", grpc), ("HTTP", http)] {
                let is_wrongly_refused = *access == Access::Accounts && response.is_refused;
                let found = fault(&response, request, must_be_refused).or_else(|| {
                    (is_wrongly_refused && !must_be_refused).then(|| response.text.clone())
                });
                let name = caller.name;
                faults.extend(
                    found.map(|it| format!("{name}, {transport} {method} {request}: {it}")),
                );
            }
        }
    }
}

/// Sends `payroll`'s rows as `payroll`, which shows that they are valid. `shop` then repeats each write with the same
/// session and sequence number, to get the cached response.
async fn replay(world: &World, rows: &[Row], faults: &mut Vec<String>) {
    let own = rows.iter().filter(|row| row.access == Access::Owner);
    for (Row { method, request, .. }, serial) in own.zip(1_u64..) {
        let mut request = request.clone();
        if METHODS.get(method).unwrap().fields().contains(&"context".to_owned()) {
            request["context"] = json!({ "session": world.retry_session, "serial": serial });
        }
        let first = over_grpc(&world.payroll, method, &request).await;
        if first.is_refused {
            faults.push(format!("payroll, {method} {request}: {}", first.text));
        }
        if request.get("context").is_some() {
            let found = fault(&over_grpc(&world.shop, method, &request).await, &request, true);
            faults.extend(found.map(|it| format!("shop, retry of {method} {request}: {it}")));
        }
    }
}

async fn visit_routes(world: &World, faults: &mut Vec<String>) {
    for (_, path, access) in ROUTES {
        for caller in [&world.shop, &world.deleted] {
            let (code, text) = get(world.cluster.node(1), path, &caller.security, "").await;
            let is_refused = access != Access::Public;
            let found = (code != if is_refused { 403 } else { 200 }) || text.contains("payroll");
            faults.extend(found.then(|| format!("{}, GET {path}: {code} {text}", caller.name)));
        }
    }
}

/// The changes that others made after a revision, apart from those of `shop` to its own sessions.
fn intrusions(world: &World, after: Revision) -> Vec<String> {
    let view = world.cluster.node(1).coordinator().view();
    let mut found = Vec::new();
    for event in view.state.history().from(after.next()) {
        let Some(account) = event.origin.account() else { continue };
        let changes = event.changes.iter();
        let changes = changes.filter(|it| {
            let record = it.previous.as_ref().or(it.current.as_ref()).map(|it| &it.value);
            let is_shops =
                matches!(record, Some(Record::Session(it)) if it.account() == Some("shop"));
            !(account == "shop" && is_shops)
        });
        // The administrator's client from the setup closes its session in the background.
        let changes = changes.filter(|it| !(account == "alice" && it.key.kind == Kind::Session));
        found.extend(changes.map(|change| format!("{account} changed {}", change.key)));
    }
    found
}

fn filter_fields() -> BTreeSet<String> {
    let files = FileDescriptorSet::decode(DESCRIPTORS).unwrap().file;
    let mut messages = files.into_iter().flat_map(|file| file.message_type);
    let filter = messages.find(|message| message.name() == "WatchFilter").unwrap();
    filter.field.iter().map(|field| field.name().to_owned()).collect()
}

/// The paths that the sources in a directory pass to axum's `route`, which cannot list them.
fn routes_in(dir: &Path) -> BTreeSet<String> {
    let mut routes = BTreeSet::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            routes.extend(routes_in(&path));
        } else if path.extension().is_some_and(|it| it == "rs") {
            let source = fs::read_to_string(path).unwrap();
            let calls = source.split(".route(").skip(1);
            routes.extend(calls.map(|call| call.split('"').nth(1).unwrap().to_owned()));
        }
    }
    routes
}

fn assert_complete(rows: &[Row]) {
    let methods: BTreeSet<_> = METHODS.iter().map(|(path, _)| path).collect();
    let missing: Vec<_> =
        methods.iter().filter(|it| rows.iter().all(|row| row.method != **it)).collect();
    assert!(missing.is_empty(), "add rows for these RPCs: {missing:?}");
    let filters = rows.iter().filter_map(|row| row.request["filter"].as_object());
    let fields: BTreeSet<_> = filters.flat_map(|filter| filter.keys().cloned()).collect();
    assert_eq!(fields, filter_fields(), "each field of a watch filter needs a row");
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/store");
    let served = ["grpc/src/http", "web/src"].map(|folder| routes_in(&sources.join(folder)));
    let routes = ROUTES.map(|(route, ..)| route.to_owned());
    assert_eq!(
        BTreeSet::from(routes),
        served.into_iter().flatten().collect(),
        "each HTTP route needs a row"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn tenants_are_apart_and_a_deleted_account_can_do_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::new(dir.path()).await;
    let rows = rows::all(&world);
    assert_complete(&rows);

    let mut faults = Vec::new();
    // A shared pool shows its tenants to each other, also in a list of all pools. So `shop` has it only for the rows that name it.
    let (of_shared, others): (Vec<_>, Vec<_>) =
        rows.iter().partition(|row| row.request.to_string().contains("shared"));
    for (rows, pool) in [(others, "shop"), (of_shared, "shared")] {
        world::allow(&world.admin, "shop", "wa", pool).await;
        let before = world.cluster.node(1).coordinator().view().state.revision();
        intrude(&world, &rows, &mut faults).await;
        visit_routes(&world, &mut faults).await;
        faults.extend(intrusions(&world, before));
    }
    replay(&world, &rows, &mut faults).await;
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
    world.cluster.shutdown().await;
}
