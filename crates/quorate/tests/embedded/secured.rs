//! Embedded nodes with mutual TLS, and a shard server with the permissions that the manual lists.

use std::{path::PathBuf, time::Duration};

use futures::future::try_join_all;
use quorate::{
    Client, Error, Route,
    store::{ClientConfig, Files, Reason, Security},
};
use quorate_core::{AccountName, Name, Role};
use quorate_tls::{Authority, Purpose};

use crate::{
    common::{even, serve},
    rig::Rig,
};

const DAY: Duration = Duration::from_secs(86_400);

struct Certificates {
    dir: tempfile::TempDir,
    authority: Authority,
}

impl Certificates {
    fn new() -> Self {
        let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca", DAY).unwrap());
        std::fs::write(dir.path().join("ca"), authority.issued().certificate).unwrap();
        Self { dir, authority }
    }

    /// The files of the CA, a new certificate and its key.
    fn issue(&self, purpose: Purpose, name: &str) -> [PathBuf; 3] {
        let issued = self.authority.sign(purpose, name, &["127.0.0.1".to_owned()], DAY).unwrap();
        let files = ["ca", &format!("{name}.pem"), &format!("{name}.key")]
            .map(|it| self.dir.path().join(it));
        std::fs::write(&files[1], issued.certificate).unwrap();
        std::fs::write(&files[2], issued.key).unwrap();
        files
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn members_and_shard_servers_need_their_certificates() {
    let (rig, certificates) = (Rig::new(3), Certificates::new());
    let [ca, certificate, key] = certificates.issue(Purpose::Member, "shop");
    let starts = (0..3).map(|copy| {
        rig.builder(copy)
            .tls(&ca, &certificate, &key, ["shop"])
            .listen_clients("127.0.0.1:0")
            .start()
    });
    let nodes = try_join_all(starts).await.unwrap();
    let admin = nodes[0].client();
    let embedded = serve(&admin, 4, 0).await;

    let [ca, certificate, key] = certificates.issue(Purpose::Member, "intruder");
    // The members refuse it, so only a timeout ends its start.
    let intruder = rig.builder(3).tls(ca, certificate, key, ["shop", "intruder"]);
    assert!(matches!(
        intruder.start_timeout(Duration::from_secs(3)).start().await,
        Err(Error::Start(_))
    ));

    let [ca, certificate, key] = certificates.issue(Purpose::Client, "server");
    let security = Security::read(Files { ca, own: Some((certificate, key)) }).unwrap();
    let config = ClientConfig::new([nodes[1].client_address().unwrap().to_string()]);
    let client = Client::connect_with(config, security).unwrap();
    let refused = client.shards("carts", 4).serve_at("copy1:80").await.unwrap_err();
    assert!(
        matches!(refused, Error::Call(error) if error.reason() == Some(Reason::PermissionDenied))
    );

    let permissions = ["write networks:carts", "write workers:carts.*", "write keys:cart/*"];
    let role = Role { permissions: permissions.iter().map(|it| it.parse().unwrap()).collect() };
    let name = Name::new("carts").unwrap();
    admin.put_role(&name, role).await.unwrap();
    admin.put_account(&AccountName::new("server").unwrap(), [name]).await.unwrap();
    let copies = [embedded, serve(&client, 4, 1).await];
    even(&copies, 4).await;
    let keys = (0..32).map(|cart| format!("cart/{cart}"));
    let mut written = 0;
    for key in keys {
        if let Route::Local(shard) = copies[1].router().route(&key).await.unwrap() {
            shard.put(key, "1").await.unwrap();
            written += 1;
        }
    }
    assert!(written > 0);
    let [embedded, server] = copies;
    server.leave().await;
    even(&[embedded], 4).await;
}
