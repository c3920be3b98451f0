//! The role that the security page advises suffices for the Rust guides, and a missing permission does not go unnoticed.

use std::time::Duration;

use futures::future::join_all;
use quorate::{Client, Route};
use quorate_client::{ClientConfig, SessionOptions, WorkerProfile};
use quorate_core::{
    Pool, Tenant,
    fixtures::{name, resources},
    internal::shard_set::{SETS_LABEL, shard_set_label},
};
use quorate_node::config::SecurityMode;
use quorate_testkit::{
    TestCluster,
    internal::{DEADLINE, soon, until},
};
use quorate_tests::story::advised_role;
use serde_json::json;
use tempfile::TempDir;

use crate::{
    raw::must,
    sessions::eviction::apply,
    sockets::secured::{channel, files_of, grant, of_client, secured_cluster},
};

struct Teams {
    cluster: TestCluster,
    admin: Client,
    shop: Client,
    ads: Client,
    dir: TempDir,
}

impl Teams {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let accounts = ["alice", "shop", "ads"];
        let cluster = secured_cluster(dir.path(), 1, SecurityMode::Tls, &accounts).await;
        let [admin, shop, ads] = accounts.map(|who| {
            let config = ClientConfig::new([cluster.node(1).client_address().to_string()]);
            Client::connect_with(config.with_timeout(DEADLINE), of_client(dir.path(), who)).unwrap()
        });
        let teams = Self { cluster, admin, shop, ads, dir };
        teams.advise("shop").await;
        teams.advise("ads").await;
        teams
    }

    async fn advise(&self, tenant: &str) {
        let command = advised_role().unwrap().replace("shop", tenant);
        let permissions: Vec<_> = command.split('\'').skip(1).step_by(2).collect();
        grant(&self.admin, tenant, &permissions).await;
    }
}

fn sweeper(client: &Client) -> quorate::Singleton {
    client.singleton("shop-sweep", |context| async move {
        context.transaction().put("shop/swept", "true").commit().await?;
        std::future::pending().await
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_tenant_uses_values_singletons_locks_and_pools() {
    let teams = Teams::new().await;
    let Teams { admin, shop, .. } = &teams;
    let limits = shop.values::<u64>("shop/limits/");
    limits.with_ttl(DEADLINE).put("guest", &5).await.unwrap();
    assert!(shop.values::<u64>("shop/limits/").follow().await.unwrap().get("guest").is_some());

    let swept = shop.follow::<Option<bool>>("shop/swept").await.unwrap();
    let singleton = sweeper(shop);
    until("the job runs", async || swept.get().is_some()).await;
    singleton.stop().await;

    let tenants = [(name("shop"), Tenant::default())].into();
    let pool = Pool { capacity: resources([("gpu", 1)]), tenants, ..Pool::default() };
    admin.put_pool(&name("batch"), pool).await.unwrap();
    let session = shop.open_session(SessionOptions::default()).await.unwrap();
    // So many waiters share a watch.
    let jobs = (0..24).map(|_| async {
        let grant = shop.pool("batch").acquire([("gpu", 1)]).tenant("shop").await.unwrap();
        grant.release().await.unwrap();
    });
    soon("all jobs run", join_all(jobs)).await;
    let turns =
        (0..24).map(|_| async { assert!(session.lock("shop-billing").await.unwrap().is_held()) });
    soon("all get the lock", join_all(turns)).await;
    teams.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_tenant_resizes_its_set_although_another_has_a_worker_with_its_label() {
    let teams = Teams::new().await;
    let Teams { shop, ads, .. } = &teams;
    let set = shop.shards("shop-carts", 2).resizable().with_state(
        |shard, _| async move { Ok(shard.get_blob("shop/hits").await?.is_some()) },
        |shard, _| async move { Ok(shard.put_blob("shop/hits", b"1".to_vec()).await?) },
    );
    let shards = set.serve_at("127.0.0.1:1").await.unwrap();

    let session = ads.open_session(SessionOptions::default()).await.unwrap();
    let knows_sets = (SETS_LABEL.0.to_owned(), SETS_LABEL.1.to_owned());
    let labels = [(shard_set_label(&name("shop-carts")), "2".to_owned()), knows_sets].into();
    let profile =
        WorkerProfile { address: "127.0.0.1:2".into(), labels, ..WorkerProfile::default() };
    ads.register_worker(&name("ads-1"), session.id(), profile).await.unwrap();
    soon("the resize", shop.shards("shop-carts", 4).resize()).await.unwrap();

    match shards.router().route("cart/17").await.unwrap() {
        Route::Local(shard) => drop(shard.put("shop/cart/17", "two books").await.unwrap()),
        Route::Remote(address) => panic!("routed to {address}"),
    }
    shards.stop().await.unwrap();
    teams.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_client_certificate_that_expires_soon_raises_an_alert_until_it_is_renewed() {
    use quorate_tls::{Authority, Purpose};

    use crate::sockets::secured::{DAY, client, issue, of_member};

    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let ca = Authority::new("cluster", DAY).unwrap();
    issue(dir, &ca, Purpose::Member, "node1", &[&ca]);
    issue(dir, &ca, Purpose::Client, "alice", &[&ca]);
    let brief = ca.sign(Purpose::Client, "alice", &[], Duration::from_secs(300)).unwrap();
    std::fs::write(dir.join("alice.pem"), brief.certificate).unwrap();
    std::fs::write(dir.join("alice.key"), brief.key).unwrap();

    let mut cluster = crate::sockets::cluster::start_cluster(1).await;
    cluster.stop(quorate_core::MemberId(1)).await.unwrap();
    cluster.secure(1, of_member(dir, 1, SecurityMode::Tls));
    crate::sockets::cluster::restart_all(&mut cluster).await;
    let admin = client(&cluster, of_client(dir, "alice"));
    admin.put(quorate_core::Key::setting(&name("health_interval_ms")), "100").await.unwrap();

    let is_raised = async || {
        let alerts = admin.list_alerts().await.unwrap().value;
        alerts.iter().any(|it| it.id.check.as_str() == "certificate_expiring")
    };
    until("an alert", async || is_raised().await).await;
    issue(dir, &ca, Purpose::Client, "alice", &[&ca]);
    until("the alert clears", async || !is_raised().await).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_lasting_denial_reaches_the_program_and_an_alert_until_it_is_granted() {
    const MISSING: &str = "write keys:elections/shop-sweep/*";
    let teams = Teams::new().await;
    let Teams { admin, shop, .. } = &teams;
    // The copy's session must expire within the test.
    let brief = shop.clone().with_session_ttl(Duration::from_secs(3));
    let shards = brief.shards("shop-carts", 1).serve_at("127.0.0.1:1").await.unwrap();
    grant(admin, "shop", &["write keys:shop/*"]).await;

    let singleton = sweeper(shop);
    let denial = soon("the denial", singleton.denied()).await.to_string();
    assert!(denial.contains(MISSING), "{denial}");
    until("the copy is unready", async || !brief.is_ready().await).await;
    until("an alert", async || {
        let alerts = admin.list_alerts().await.unwrap().value;
        alerts.iter().any(|it| it.id.check.as_str() == "access_denied")
    })
    .await;

    grant(admin, "shop", &["write keys:shop/*", MISSING]).await;
    until("the job runs", async || shop.get("shop/swept").await.unwrap().value.is_some()).await;
    teams.advise("shop").await;
    until("the copy is ready", async || brief.is_ready().await).await;
    shards.leave().await;
    singleton.stop().await;
    teams.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn pages_and_counts_have_only_what_the_role_may_read() {
    let teams = Teams::new().await;
    for network in ["ads-1", "shop-1", "shop-2", "zoo"] {
        apply(&teams.admin, network).await;
    }
    let address = teams.cluster.node(1).client_address().to_string();
    let shop = channel(address, files_of(teams.dir.path(), "shop")).await;
    let all = json!({ "selector": { "kind": "network", "prefix": "" } });
    assert_eq!(must(&shop, "store/range", all).await["count"], 2);

    let mut request = json!({ "networks": {}, "page_size": 1 });
    for network in ["shop-1", "shop-2"] {
        let page = must(&shop, "list/page", request.clone()).await;
        assert!(page.to_string().contains(network), "{page}");
        request["page_token"] = page["next_page_token"].clone();
    }
    assert_eq!(request["page_token"], "");
    teams.cluster.shutdown().await;
}
