//! `dev --etcd`, `import etcd`, and the restore of a cluster that serves etcd's API.

use std::fs;

use quorate_etcd_api::etcdserverpb::{
    LeaseGrantRequest, PutRequest, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest,
    WatchResponse, kv_client::KvClient, lease_client::LeaseClient, watch_client::WatchClient,
    watch_request::RequestUnion,
};
use quorate_testkit::internal::until_blocking;
use serde_json::Value;
use tonic::{Status, transport::Channel};

use crate::harness::{Cluster, NOWHERE, Ran, run};

const RAISE: i64 = 1_000_000_000;

/// A blocking client of etcd's API.
struct Etcd {
    channel: Channel,
    runtime: tokio::runtime::Runtime,
}

impl Etcd {
    fn of(cluster: &Cluster) -> Self {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let endpoint = Channel::from_shared(url(cluster).to_owned()).unwrap();
        Self { channel: runtime.block_on(endpoint.connect()).unwrap(), runtime }
    }

    fn put(&self, key: &[u8], value: &[u8], lease: i64) -> Result<(), Status> {
        let (key, value) = (key.to_vec().into(), value.to_vec().into());
        let put = PutRequest { key, value, lease, ..Default::default() };
        self.runtime.block_on(KvClient::new(self.channel.clone()).put(put)).map(drop)
    }

    fn grant(&self) -> i64 {
        let grant = LeaseGrantRequest { ttl: 600, ..Default::default() };
        let mut leases = LeaseClient::new(self.channel.clone());
        self.runtime.block_on(leases.lease_grant(grant)).unwrap().into_inner().id
    }

    fn all(&self) -> RangeResponse {
        let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
        let mut kv = KvClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        self.runtime.block_on(kv.range(all)).unwrap().into_inner()
    }

    /// Starts a watch, writes its key, and returns the first response after `created`.
    fn watch_put(&self, key: &'static str, start_revision: i64) -> WatchResponse {
        let create = WatchCreateRequest { key: key.into(), start_revision, ..Default::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        self.runtime.block_on(async {
            let mut watches = WatchClient::new(self.channel.clone());
            let stream = watches.watch(futures::stream::iter([request])).await;
            let mut stream = stream.unwrap().into_inner();
            assert!(stream.message().await.unwrap().unwrap().created);
            let put = PutRequest { key: key.into(), ..Default::default() };
            KvClient::new(self.channel.clone()).put(put).await.unwrap();
            stream.message().await.unwrap().unwrap()
        })
    }
}

fn url(cluster: &Cluster) -> &str {
    cluster.ready["etcd_endpoints"][0].as_str().unwrap()
}

fn offline(line: &str) -> Ran {
    run(NOWHERE, &line.split(' ').collect::<Vec<_>>(), b"")
}

fn same_restore(first: &Value) -> String {
    let id = first["cluster_id"].as_str().unwrap();
    format!("--cluster-id {id} --restore-epoch {}", first["restore_epoch"])
}

#[test]
#[ignore = "slow"]
fn an_imported_etcd_is_restored_with_its_revisions() {
    let source = Cluster::start_with(&["--etcd", "--base-port", "0", "--processes"]);
    let etcd = Etcd::of(&source);
    for number in 0..40 {
        etcd.put(format!("small/{}", number % 30).as_bytes(), &[number], 0).unwrap();
    }
    etcd.put(b"large", &vec![7; 1_200_000], 0).unwrap();
    etcd.put(&[0xff; 5_000], b"", 0).unwrap();
    etcd.put(b"\0", b"lowest", 0).unwrap();
    etcd.put(b"networks/a/options", b"not options", 0).unwrap();
    etcd.put(b"leased", b"", etcd.grant()).unwrap();
    let mut before = etcd.all();
    before.kvs.retain(|it| it.lease == 0);

    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().display();
    let import = format!("import etcd {dir}/backup --from {}", url(&source));
    let ran = offline(&import);
    assert!(ran.text(0).contains(&format!("quorate snapshot restore {dir}/backup --config")));
    assert!(ran.stderr.contains("copied 2 keys above the setting"), "{ran:?}");
    assert!(ran.stderr.contains("copied 1 key below networks/"), "{ran:?}");
    offline(&import).fails(1, &["already exists", "--force"]);
    let report = offline(&format!("{import} --force --output json")).json().remove(0);
    assert_eq!((&report["keys"], &report["leased_keys"]), (&34.into(), &1.into()));
    let revision = report["revision"].as_i64().unwrap();
    drop((etcd, source));

    // As on two machines.
    let _ports = Cluster::lay_out(temporary.path(), &["--etcd"]);
    let restore = format!("snapshot restore {dir}/backup --config {dir}/node");
    let first = offline(&format!("{restore}1.toml --output json"));
    let first = first.json().remove(0);
    let raised = first["revision"].as_i64().unwrap();
    assert!(first["revision_raised"] == true && raised > revision + RAISE, "{first}");
    let rest =
        offline(&format!("{restore}2.toml --config {dir}/node3.toml {}", same_restore(&first)));
    assert!(rest.text(0).contains(&format!("at revision {raised} ")), "{rest:?}");

    let restored = Cluster::start_with(&["--dir", &dir.to_string()]);
    let etcd = Etcd::of(&restored);
    assert!(etcd.all().kvs == before.kvs);
    etcd.put(b"first write", b"", 0).unwrap();
    let event = etcd.watch_put("small/1", raised).events.remove(0);
    assert_eq!(event.kv.unwrap().version, 3);
    assert!(etcd.watch_put("small/1", revision).compact_revision > RAISE);
    until_blocking("all have the same state", || {
        let rows = restored.json(&["status"]);
        rows.iter()
            .all(|row| row["state_hash"].is_string() && row["state_hash"] == rows[0]["state_hash"])
    });
}

#[test]
#[ignore = "slow"]
fn an_import_authenticates_with_a_certificate_or_a_password() {
    let cluster = Cluster::start_with(&["--etcd", "--tls", "--base-port", "0"]);
    let dir = cluster.dir().display();
    let (ca, dev) = (format!("{dir}/certificates/ca.pem"), format!("{dir}/certificates/dev"));
    let admin = format!("--ca {ca} --cert {dev}.pem --key {dev}.key");
    for line in ["kv put a b".to_owned(), format!("account token worker --file {dir}/worker")] {
        cluster.run(&format!("{admin} {line}").split(' ').collect::<Vec<_>>()).text(0);
    }
    let import = format!("import etcd {dir}/backup --from {}", url(&cluster));
    offline(&import).fails(2, &["needs --etcd-ca"]);
    let import = format!("{import} --etcd-ca {ca}");
    offline(&import).fails(1, &["--password-file"]);
    let worker = format!("{import} --user worker --password-file {dir}/worker");
    offline(&worker).fails(1, &["permission denied"]);
    assert!(!cluster.dir().join("backup").exists() && !cluster.dir().join("backup.part").exists());

    let shown: Vec<_> = admin.split(' ').collect();
    cluster.run(&[&shown[..], &["role", "set", "worker", "--allow", "read keys"]].concat()).text(0);
    until_blocking("the role is in force", || offline(&worker).code == Some(0));
    let ran = offline(&format!("{import} --force --etcd-cert {dev}.pem --etcd-key {dev}.key"));
    assert!(ran.text(0).starts_with("copied and verified 1 key "), "{ran:?}");
}

#[test]
#[ignore = "slow"]
fn an_import_says_when_there_is_no_etcd() {
    let mut cluster = Cluster::start();
    let temporary = tempfile::tempdir().unwrap();
    let (dir, from) = (temporary.path().display(), cluster.ready["endpoints"][0].clone());
    let import = format!("import etcd {dir}/backup --from {}", from.as_str().unwrap());
    offline(&import).fails(1, &["does not serve etcd's v3 API"]);
    assert!(cluster.running.stop().success());
    offline(&import).fails(4, &["cannot read etcd at"]);
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0);
}
