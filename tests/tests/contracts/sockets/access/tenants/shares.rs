//! What the tenants share: none takes the last watch or export, and each sees its own quotas and usage.

use std::{num::NonZeroU64, path::Path};

use quorate_node::config::SecurityMode;
use quorate_testkit::{TestCluster, internal::until};
use serde_json::json;
use tonic::Code;

use crate::{
    raw::{must, open},
    sockets::{
        cluster::start_cluster_with,
        secured::{channel, client, files_of, grant, of_client, secure},
    },
};

async fn two_teams(dir: &Path) -> TestCluster {
    // As few watches as exports.
    let cluster = start_cluster_with(1, |config| {
        config.limits.watchers_max = config.limits.snapshots_max;
    });
    let cluster = secure(cluster.await, dir, SecurityMode::Tls, &["alice", "shop", "ads"]).await;
    let admin = client(&cluster, of_client(dir, "alice"));
    grant(&admin, "shop", &["read keys:shop/*", "read networks:orders"]).await;
    grant(&admin, "ads", &["read keys:ads/*"]).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_account_takes_the_last_watch_or_export() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = two_teams(dir.path()).await;
    let admin = client(&cluster, of_client(dir.path(), "alice"));
    // More than all buffers hold, so that an export that nobody reads keeps its slot.
    for at in 0..40 {
        admin.put(format!("shop/{at}"), vec![0_u8; 300_000]).await.unwrap();
    }

    let address = cluster.node(1).client_address().to_string();
    let shop = channel(address.clone(), files_of(dir.path(), "shop")).await;
    let ads = channel(address, files_of(dir.path(), "ads")).await;
    for method in ["watch", "export/entries"] {
        let of = |prefix: &str| match method {
            "watch" => json!({ "filter": { "kinds": ["entry"], "key_prefix": prefix } }),
            _ => json!({ "prefix": prefix }),
        };
        let first = open(&shop, method, &of("shop/")).await.unwrap();
        let _second = open(&shop, method, &of("shop/")).await.unwrap();
        let refused = open(&shop, method, &of("shop/")).await.unwrap_err();
        assert_eq!(refused.code(), Code::ResourceExhausted);
        assert!(refused.message().contains("account shop has 2 of"), "{refused}");
        open(&ads, method, &of("ads/")).await.unwrap();

        drop(first);
        until("the slot is free", async || open(&shop, method, &of("shop/")).await.is_ok()).await;
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_tenant_lists_only_its_own_quotas_and_usage() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = two_teams(dir.path()).await;
    let admin = client(&cluster, of_client(dir.path(), "alice"));
    for prefix in ["ads/", "networks/clicks/", "networks/orders/", "shop", "shop/cart/"] {
        admin.set_quota(prefix, NonZeroU64::new(1 << 20)).await.unwrap();
    }
    for team in ["shop", "ads"] {
        let address = cluster.node(1).client_address().to_string();
        let channel = channel(address, files_of(dir.path(), team)).await;
        let opened = must(&channel, "session/open", json!({ "ttl_ms": 600_000 })).await;
        let context = json!({ "session": opened["session"], "serial": 1 });
        must(&channel, "store/transaction", json!({ "context": context })).await;
    }

    let own = client(&cluster, of_client(dir.path(), "shop")).list_quotas().await.unwrap().value;
    let prefixes: Vec<_> = own.iter().map(|it| it.prefix.as_str()).collect();
    assert_eq!(prefixes, ["", "networks/orders/", "shop", "shop/cart/"]);
    let [shop] = own[0].accounts.as_slice() else { panic!("{own:?}") };
    assert_eq!((shop.account.as_str(), shop.sessions, shop.response_bytes), ("shop", 1, 256));
    assert!(own[0].class_bytes.is_empty());

    let store = admin.list_quotas().await.unwrap().value.remove(0);
    assert_eq!(store.accounts[0].account, "ads");
    assert_eq!(store.class_bytes.values().sum::<u64>(), store.used_bytes);
    assert_eq!(
        store.accounts.iter().map(|it| it.response_bytes).sum::<u64>(),
        store.class_bytes["responses"]
    );
    cluster.shutdown().await;
}
