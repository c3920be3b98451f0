//! Paginated lists through the HTTP API, and for accounts with limited permissions.

use quorate_client::{access::security::Security, entries};
use quorate_core::{KeyRange, Kind, Name};
use quorate_node::config::SecurityMode;
use serde_json::{Value, json};
use tonic::Code;

use crate::{
    raw::{must, send},
    sockets::{
        cluster::start_cluster,
        http::call,
        secured::{channel, client, files_of, grant, of_client, secured_cluster},
    },
    streams::lists::{keys, put_keys},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_http_api_paginates_and_refuses_a_page_token_of_another_cluster() {
    let (cluster, other) = (start_cluster(1).await, start_cluster(1).await);
    let (node, plain) = (cluster.node(1), Security::default());
    put_keys(&client(&cluster, plain.clone()), 2, 1).await;
    let range =
        async |node, request: &Value| call(node, &plain, "store/range", &[], request).await.1;
    let (mut request, whole) = (keys(), range(node, &keys()).await);
    assert!(whole.get("next_page_token").is_none());
    request["page_size"] = 1.into();
    let first = range(node, &request).await;
    request["page_token"] = first["next_page_token"].clone();
    let second = range(node, &request).await;
    assert_eq!(first["records"], json!([whole["records"][0]]));
    assert_eq!(second["records"], json!([whole["records"][1]]));
    assert_eq!(second["next_page_token"], "");

    assert_eq!(range(other.node(1), &request).await["reason"], "WRONG_CLUSTER");
    request["selector"]["prefix"] = "".into();
    assert_eq!(range(node, &request).await["field"], "page_token");
    cluster.shutdown().await;
    other.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_list_has_one_revision_although_its_page_tokens_expire() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured_cluster(dir.path(), 1, SecurityMode::Tls, &["alice", "reader"]).await;
    let admin = client(&cluster, of_client(dir.path(), "alice"));
    grant(&admin, "reader", &["read keys:k/*"]).await;
    let reader = client(&cluster, of_client(dir.path(), "reader"));
    // Many pages, whose tokens expire with the next write.
    for (setting, value) in [("history_bytes_max", "0"), ("range_records_max", "1")] {
        admin.put_setting(&Name::new(setting).unwrap(), value).await.unwrap();
    }
    let write = async || {
        let all = (10..70).fold(admin.transaction(), |it, at| it.put(format!("k/{at}"), "v"));
        all.commit().await.unwrap();
    };
    // Other listings take all the states that the coordinator retains.
    let address = cluster.node(1).client_address().to_string();
    let others = channel(address, files_of(dir.path(), "reader")).await;
    for _ in 0..32 {
        write().await;
        must(&others, "list/page", json!({ "range": keys() })).await;
    }
    let writing = async {
        loop {
            write().await;
        }
    };
    let reading = async {
        let all = reader.range(entries("k/")).all().await.unwrap();
        assert_eq!(all.value.len(), 60);
        assert!(all.value.iter().all(|(_, it)| it.modified == all.revision()), "{all:?}");
        let rest = KeyRange::Bounds { kind: Kind::Entry, start: "k/15".into(), end: "k0".into() };
        let some = reader.keys(rest).limit(50).all().await.unwrap();
        assert!(some.value.iter().map(|it| it.0.text()).eq((15..65).map(|at| format!("k/{at}"))));
        assert!(some.value.iter().all(|(_, it)| it.modified == some.revision()), "{some:?}");
    };
    tokio::select! {
        () = reading => {}
        never = writing => never,
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_revoked_permission_ends_a_listing() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured_cluster(dir.path(), 1, SecurityMode::Tls, &["alice", "reader"]).await;
    let admin = client(&cluster, of_client(dir.path(), "alice"));
    grant(&admin, "reader", &["read keys:k/*"]).await;
    put_keys(&admin, 3, 1).await;
    let address = cluster.node(1).client_address().to_string();
    let reader = channel(address, files_of(dir.path(), "reader")).await;
    let mut request = json!({ "range": keys(), "page_size": 1 });
    for _ in 0..2 {
        request["page_token"] =
            must(&reader, "list/page", request.clone()).await["next_page_token"].take();
    }
    grant(&admin, "reader", &["read keys:other/*"]).await;
    let refused = send(&reader, "list/page", &request).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    cluster.shutdown().await;
}
