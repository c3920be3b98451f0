//! Roles and accounts: who may do what, from when on and until when (29).

mod heartbeats;
mod permissions;
mod revocation;
mod roles;
mod security;
mod tenants;

use std::{fs, time::Duration};

use quorate_client::{
    Client, ErrorKind, OwnershipEvent, Reason, SessionOptions, Start, WatchEvent, WatchOptions,
    WorkerProfile,
    access::security::{Files, Security},
};
use quorate_core::{AccountName, Filter, Key, Kind, Name, Role, Token, access::account_and_label};
use quorate_node::config::SecurityMode;
use quorate_replica::outcome::Freshness;
use quorate_testkit::internal::soon;
use quorate_tls::Secret;
use tokio::time::Instant;

use crate::{
    common::deadline,
    sockets::secured::{DAY, client, get, of_client, secured_cluster},
};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn account(text: &str) -> AccountName {
    AccountName::new(text).unwrap()
}

async fn allow(admin: &Client, role: &str, permissions: &[&str]) {
    let permissions = permissions.iter().map(|text| text.parse().unwrap()).collect();
    admin.put_role(&name(role), Role { permissions }).await.unwrap();
}

/// Makes a token that is valid for so long.
pub(crate) async fn token(admin: &Client, of: &str, id: &str, valid_for: Duration) -> Secret {
    let secret = Secret::generate(of).unwrap();
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let ends_ms = u64::try_from((now + valid_for).as_millis()).unwrap();
    let token = Token { sha256: secret.sha256(), ends_ms };
    admin.add_token(&account(of), &name(id), token).await.unwrap();
    secret
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn roles_apply_on_every_coordinator_and_changes_record_their_account() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured_cluster(dir.path(), 3, SecurityMode::Tls, &["alice", "web"]).await;
    let [admin, web] = ["alice", "web"].map(|who| client(&cluster, of_client(dir.path(), who)));
    let refused = web.get("orders/1").await.unwrap_err();
    assert_eq!(refused.reason(), Some(Reason::PermissionDenied));
    assert!(refused.message().contains("there is no account web"), "{refused}");

    allow(&admin, "orders", &["write keys:orders/*"]).await;
    admin.put_account(&account("web"), [name("orders")]).await.unwrap();
    // At once, through whichever coordinator, although the others learn of it later.
    for endpoint in web.endpoints() {
        let key = format!("orders/{endpoint}");
        web.put(key.clone(), "new").via(endpoint).await.unwrap();
        assert!(web.get(key).via(endpoint).local().await.unwrap().value.is_some());
        let refused = web.put("other", "new").via(endpoint).await.unwrap_err();
        assert_eq!(
            (refused.kind(), refused.reason()),
            (ErrorKind::Rejected, Some(Reason::PermissionDenied))
        );
        assert_eq!(refused.rule(), "write keys:other");
    }
    let who = web.who_am_i().await.unwrap().value;
    assert_eq!((who.account, who.is_unlimited), (Some(account("web")), false));
    assert_eq!(who.permissions, ["write keys:orders/*".parse().unwrap()]);

    let newest = cluster.node(2).coordinator().read(Freshness::Linearizable, deadline());
    let view = newest.await.unwrap();
    let by = |key: Key| {
        let history = view.state.history();
        let mut of_key = history
            .from(history.oldest())
            .filter(|event| event.changes.iter().any(|it| it.key == key));
        of_key.next().unwrap().origin.account().map(str::to_owned)
    };
    let written = Key::entry(format!("orders/{}", web.endpoints()[0]));
    assert_eq!(by(written).as_deref(), Some("web"));
    assert_eq!(by(Key::of::<Role>(&name("orders"))).as_deref(), Some("alice"));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_watch_ends_when_its_token_or_permission_does() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured_cluster(dir.path(), 3, SecurityMode::Tls, &["alice"]).await;
    let admin = client(&cluster, of_client(dir.path(), "alice"));
    allow(&admin, "reader", &["read keys:a/*"]).await;
    admin.put_account(&account("bot"), [name("reader")]).await.unwrap();
    let ca = dir.path().join("alice.ca");
    let with = |secret: &Secret, file: &str| {
        let file = dir.path().join(file);
        fs::write(&file, secret.reveal()).unwrap();
        let security = Security::read(Files { ca: ca.clone(), own: None }).unwrap();
        client(&cluster, security.with_token_file(file).unwrap())
    };
    let wider = with(&token(&admin, "bot", "wider", DAY).await, "wider");
    let mut all = wider.watch(WatchOptions::default());
    assert_eq!(all.next().await.unwrap_err().reason(), Some(Reason::PermissionDenied));

    let watch = async |client: &Client| {
        let filter =
            Filter { kinds: vec![Kind::Entry], key_prefix: "a/".into(), ..Filter::default() };
        let mut watch = client.watch(WatchOptions {
            start: Start::Snapshot,
            filter,
            ..WatchOptions::default()
        });
        while !matches!(watch.next().await.unwrap(), WatchEvent::SnapshotEnd { .. }) {}
        watch
    };
    let ends = async |mut watch: quorate_client::Watch, reason| {
        let ended = soon("the watch ends", async {
            loop {
                if let Err(error) = watch.next().await {
                    return error;
                }
            }
        });
        assert_eq!(ended.await.reason(), Some(reason));
    };
    // Revoked,
    let revoked = with(&token(&admin, "bot", "revoked", DAY).await, "revoked");
    let open = watch(&revoked).await;
    admin.revoke_token(&account("bot"), &name("revoked")).await.unwrap();
    ends(open, Reason::Unauthenticated).await;
    assert_eq!(revoked.get("a/1").await.unwrap_err().reason(), Some(Reason::Unauthenticated));
    // ended by itself,
    let began = Instant::now();
    let short = with(&token(&admin, "bot", "short", Duration::from_secs(2)).await, "short");
    ends(watch(&short).await, Reason::Unauthenticated).await;
    assert!(began.elapsed() >= Duration::from_secs(1), "not before its time");
    // and a role that allows less.
    let last = with(&token(&admin, "bot", "last", DAY).await, "last");
    let open = watch(&last).await;
    allow(&admin, "reader", &["read keys:b/*"]).await;
    ends(open, Reason::PermissionDenied).await;
    cluster.shutdown().await;
}

/// Reads a watch to the end of its next snapshot, and returns the number of records in that.
async fn snapshot_size(watch: &mut quorate_client::Watch) -> Result<usize, quorate_client::Error> {
    let mut size = 0;
    loop {
        match watch.next().await? {
            WatchEvent::Snapshot { records, .. } => size += records.len(),
            WatchEvent::SnapshotEnd { .. } => return Ok(size),
            _ => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_workers_stream_resyncs_or_ends_only_if_new_roles_change_its_records() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured_cluster(dir.path(), 1, SecurityMode::Tls, &["alice", "web"]).await;
    let [admin, web] = ["alice", "web"].map(|who| client(&cluster, of_client(dir.path(), who)));
    allow(&admin, "reader", &["read workers", "read networks:n"]).await;
    admin.put_account(&account("web"), [name("reader")]).await.unwrap();
    let mut spec = quorate_core::fixtures::chain("n", 1).spec;
    spec.policy.strategy = name("round-robin");
    admin.apply_network(&name("n"), spec).await.unwrap();
    let profile = WorkerProfile { address: "w:7400".into(), ..WorkerProfile::default() };
    let mut ownership = admin.own_partitions(&name("w"), profile, SessionOptions::default());
    while !matches!(ownership.next().await.unwrap(), OwnershipEvent::Assigned(_)) {}

    let watch = |start, resync| {
        let filter =
            Filter { kinds: vec![Kind::Partition], worker: Some(name("w")), ..Filter::default() };
        web.watch(WatchOptions { start, filter, resync, ..WatchOptions::default() })
    };
    let mut ending = watch(Start::Snapshot, false);
    let mut resyncing = watch(Start::Snapshot, true);
    assert_eq!(snapshot_size(&mut ending).await.unwrap(), 1);
    assert_eq!(snapshot_size(&mut resyncing).await.unwrap(), 1);

    token(&admin, "web", "new", DAY).await;
    allow(&admin, "reader", &["read workers", "read networks"]).await;
    let harmless = admin.seen_revision();
    while ending.next().await.unwrap().revision() < harmless {}

    let resumed = watch(Start::Resume(ending.token().unwrap()), false);
    allow(&admin, "reader", &["read workers"]).await;
    assert_eq!(soon("a resync", snapshot_size(&mut resyncing)).await.unwrap(), 0);
    for mut watch in [ending, resumed] {
        let error = soon("the end", snapshot_size(&mut watch)).await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::Compacted));
    }
    watch(Start::From(harmless), false).next().await.expect("a replay uses the present roles");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn anonymous_clients_may_do_everything_until_their_account_gets_roles() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured_cluster(dir.path(), 1, SecurityMode::Both, &["alice", "bob"]).await;
    let admin = client(&cluster, of_client(dir.path(), "alice"));
    let plain = client(&cluster, Security::default());
    plain.put("a", "1").await.unwrap();
    let session = client(&cluster, of_client(dir.path(), "bob"))
        .open_session(SessionOptions::default())
        .await
        .unwrap();
    let found = admin.list_sessions().await.unwrap().value;
    let of_bob = found.iter().find(|it| it.id == session.id()).unwrap();
    assert_eq!(account_and_label(&of_bob.label).0, Some("bob"));

    let refused = plain.put_account(&AccountName::anonymous(), []).await.unwrap_err();
    assert!(refused.message().contains("lock yourself out"), "{refused}");

    allow(&admin, "reader", &["read keys"]).await;
    admin.put_account(&AccountName::anonymous(), [name("reader")]).await.unwrap();
    assert!(plain.get("a").await.unwrap().value.is_some());
    assert_eq!(plain.put("a", "2").await.unwrap_err().reason(), Some(Reason::PermissionDenied));
    let refused = plain.end_session(session.id()).await.unwrap_err();
    assert!(refused.message().contains("belongs to another account"), "{refused}");

    admin.put_account(&AccountName::anonymous(), []).await.unwrap();
    assert_eq!(plain.get("a").await.unwrap_err().reason(), Some(Reason::Unauthenticated));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn metrics_need_a_permission_and_probes_need_none() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured_cluster(dir.path(), 1, SecurityMode::Tls, &["alice", "web"]).await;
    let admin = client(&cluster, of_client(dir.path(), "alice"));
    allow(&admin, "monitor", &["read members"]).await;
    admin.put_account(&account("prometheus"), [name("monitor")]).await.unwrap();
    admin.put_account(&account("web"), []).await.unwrap();
    let token = token(&admin, "prometheus", "default", DAY).await.reveal();

    let nobody = Security::read(Files { ca: dir.path().join("alice.ca"), own: None }).unwrap();
    let (alice, web) = (of_client(dir.path(), "alice"), of_client(dir.path(), "web"));
    let node = cluster.node(1);
    for path in ["/live", "/ready"] {
        assert_eq!(get(node, path, &nobody, "").await.0, 200, "{path}");
    }
    for path in ["/metrics", "/health"] {
        let codes = [(&alice, ""), (&nobody, &*token), (&web, ""), (&nobody, "")];
        for ((who, token), expected) in codes.into_iter().zip([200, 200, 403, 401]) {
            let (code, text) = get(node, path, who, token).await;
            assert_eq!(code, expected, "{path}: {text}");
        }
        let (_, why) = get(node, path, &web, "").await;
        assert!(why.contains("lacks the permission \"read members\""), "{why}");
    }
    // Who does not speak TLS is told so.
    let (code, why) = get(node, "/metrics", &Security::default(), &token).await;
    assert!(code == 400 && why.contains("TLS"), "{why}");
    cluster.shutdown().await;
}
