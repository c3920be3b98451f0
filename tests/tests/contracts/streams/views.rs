//! The views: what their rows say, their pages, past revisions and errors.

use quorate_client::{
    Client,
    streams::views::{Route, RouteState},
};
use quorate_core::{
    MemberId, NetworkSpec, Revision,
    fixtures::{chain, name, partition},
};
use quorate_proto::Reason;
use quorate_testkit::{
    SimCluster,
    internal::{Channel, simulated, until},
};
use serde_json::{Value, json};
use tonic::Code;

use crate::raw::{must, send};

/// The worker `w`, which is loading the three partitions of `n`. One of them holds `card7`, and one waits for it.
struct World {
    cluster: SimCluster,
    channel: Channel,
    client: Client,
    session: Value,
}

impl World {
    async fn start() -> Self {
        let cluster = SimCluster::serving(3).await;
        let channel = cluster.channel(MemberId(1));
        let client = cluster.client_through(MemberId(2));
        let opened =
            must(&channel, "session/open", json!({ "ttl_ms": 600_000, "label": "nightly" })).await;
        let world = Self { cluster, channel, client, session: opened["session"].clone() };

        world.register("a:1").await;
        world.call("holder/declare", json!({ "session": world.session })).await;
        world.client.apply_network(&name("n"), spec(3)).await.unwrap();
        let pool = json!({ "name": "gpus", "units": { "gpu": { "names": ["card7"] } }, "tenants": { "t": {} } });
        world.call("pool/create", pool).await;
        for holder in ["n/0", "n/1"] {
            let request = json!({ "pool": "gpus", "tenant": "t", "amount": { "gpu": 1 }, "holder": { "partition": holder } });
            world.call("resource/request", request).await;
        }
        until("all is granted", async || {
            world.routes().await.iter().all(|it| it.owner.is_some())
                && world
                    .client
                    .list_grants(None)
                    .await
                    .unwrap()
                    .value
                    .iter()
                    .any(|it| it.holder_worker.is_some())
        })
        .await;
        world
    }

    async fn call(&self, method: &str, request: Value) -> Value {
        must(&self.channel, method, request).await
    }

    async fn register(&self, address: &str) {
        self.call(
            "worker/register",
            json!({ "name": "w", "session": self.session, "address": address }),
        )
        .await;
    }

    async fn report(&self, route: &Route, outcome: &str, error: &str) -> Revision {
        let epoch = route.epoch.unwrap().to_string();
        let report = json!({ "partition": route.partition.to_string(), "epoch": epoch, "type": outcome, "error": error });
        let reported = self
            .call("holder/report", json!({ "session": self.session, "reports": [report] }))
            .await;
        Revision(reported["revision"].as_u64().unwrap())
    }

    async fn routes(&self) -> Vec<Route> {
        self.client.list_routes(None).await.unwrap().value
    }
}

fn spec(partitions: u32) -> NetworkSpec {
    let mut spec = chain("n", partitions).spec;
    spec.policy.strategy = name("round-robin");
    spec
}

#[tokio::test(crate = "simulated")]
async fn one_call_says_who_serves_who_holds_and_who_connects() {
    let world = World::start().await;
    let owner = json!({ "worker": "w", "address": "a:1" });

    world.call("ownership/pin", json!({ "partitions": ["n/1", "n/2"], "worker": "w" })).await;
    let found = world
        .call("partition/list-routes", json!({ "partition": "n/1", "with_holds": true }))
        .await;
    assert_eq!(found["routes"][0]["state"], "loading");
    assert_eq!(found["routes"][0]["owner"], owner);
    let holds = found["holds"].as_array().unwrap();
    assert!(!holds.is_empty() && holds.iter().all(|it| it["partition"] == "n/1"), "{found}");

    let found =
        world.call("resource/list-grants", json!({ "pool": "gpus", "with_waits": true })).await;
    let in_state = |state: &str| {
        found["grants"].as_array().unwrap().iter().find(|it| it["state"] == state).unwrap()
    };
    assert_eq!(in_state("granted")["units"], json!({ "gpu": ["card7"] }));
    assert_eq!(in_state("granted")["holder_label"], "nightly");
    assert_eq!(in_state("granted")["holder_worker"], "w");
    assert_eq!(found["waits"][0]["allocation"], in_state("waiting")["id"]);
    assert_eq!(world.client.list_grants(None).of_tenant(&name("other")).await.unwrap().value, []);

    let found = world.call("connection/list-paths", json!({ "partition": "n/2" })).await;
    assert_eq!(found["paths"][0]["connection"], "n/1->n/2");
    assert_eq!(found["paths"][0]["receiver"], owner);
    assert_eq!(world.client.list_paths(None).of_worker(&name("other")).await.unwrap().value, []);
}

#[tokio::test(crate = "simulated")]
async fn a_past_revision_has_its_own_rows_until_it_is_compacted() {
    let world = World::start().await;
    let loading = world.routes().await.remove(2);
    let served_at = world.report(&loading, "serving", "").await;
    world.register("b:2").await;
    let failed_at = world.report(&loading, "failed", "no disk").await;
    world.client.delete_network(&name("n")).await.unwrap();
    assert_eq!(world.routes().await, []);

    let list = |at| world.client.list_routes(None).of_partition(&partition("n/2")).at_revision(at);
    let serving = list(served_at).await.unwrap();
    assert_eq!(serving.revision(), served_at);
    assert_eq!(serving.value[0].state, RouteState::Serving);
    assert_eq!(serving.value[0].owner, loading.owner);
    assert_eq!(list(Revision(served_at.get() - 1)).await.unwrap().value, [loading]);
    let failed = list(failed_at).await.unwrap().value.remove(0);
    assert_eq!((failed.state, failed.owner, &*failed.error), (RouteState::Failed, None, "no disk"));
    assert_eq!(list(Revision(u64::MAX)).await.unwrap_err().reason(), Some(Reason::FutureRevision));

    world
        .call(
            "store/put",
            json!({ "key": { "kind": "setting", "key": "history_bytes_max" }, "value": "0" }),
        )
        .await;
    world.client.put("k", "v").await.unwrap();
    let error = list(served_at).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::Compacted));
    world.client.list_routes(None).at_revision(error.oldest().unwrap()).await.unwrap();
}

#[tokio::test(crate = "simulated")]
async fn pages_have_one_revision_on_any_member() {
    let world = World::start().await;
    let whole = world.call("partition/list-routes", json!({ "network": "n" })).await;
    let mut token = json!("");
    for (at, member) in world.cluster.members().enumerate() {
        let request = json!({ "network": "n", "page_size": 1, "page_token": token });
        let mut page = must(&world.cluster.channel(member), "partition/list-routes", request).await;
        assert_eq!(page["routes"], json!([whole["routes"][at]]));
        token = page["next_page_token"].take();
        if at == 0 {
            world.register("b:2").await;
            world.client.delete_network(&name("n")).await.unwrap();
        }
    }
    assert_eq!(token, "");
}

#[tokio::test(crate = "simulated")]
async fn a_mistake_is_an_error_and_not_an_empty_list() {
    use Code::{InvalidArgument, NotFound};

    let world = World::start().await;
    let token =
        world.call("partition/list-routes", json!({ "page_size": 1 })).await["next_page_token"]
            .take();
    for (method, request, code) in [
        ("partition/list-routes", json!({ "network": "x" }), NotFound),
        ("partition/list-routes", json!({ "network": "n", "at_revision": 1 }), NotFound),
        ("resource/list-grants", json!({ "pool": "x" }), NotFound),
        ("connection/list-paths", json!({ "partition": "x/0" }), NotFound),
        ("connection/list-paths", json!({ "page_token": token }), InvalidArgument),
        ("partition/list-routes", json!({ "key": "k" }), InvalidArgument),
        ("partition/list-routes", json!({ "network": "n", "key": "k" }), InvalidArgument),
        ("partition/list-routes", json!({ "network": "n", "partition": "x/0" }), InvalidArgument),
        ("partition/list-routes", json!({ "with_holds": true, "at_revision": 1 }), InvalidArgument),
        ("store/range", json!({ "selector": { "kind": "route", "prefix": "" } }), InvalidArgument),
        ("store/put", json!({ "key": { "kind": "route", "key": "n/0" } }), InvalidArgument),
    ] {
        let status = send(&world.channel, method, &request).await.unwrap_err();
        assert_eq!(status.code(), code, "{method} {request}: {status}");
    }
}
