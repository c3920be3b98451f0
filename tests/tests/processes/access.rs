//! Secured connections of real processes: the cluster of docs/operations/security.md, typed word for word, and alerts that are
//! posted by HTTPS.

use std::{fs, net::Ipv4Addr, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use quorate_client::{Client, ClientConfig};
use quorate_core::{MemberId, Name};
use quorate_testkit::internal::soon;
use quorate_tests::{cluster::Cluster, story};
use quorate_tls::{Acceptor, Authority, Certificates, Files, Mode, Purpose};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[test]
fn a_secured_cluster_from_nothing() -> Result<()> {
    story::follow("docs/operations/security.md", "A secured cluster")
}

/// Makes a certificate for this machine, and returns whom to trust, and what to show.
fn issue(dir: &Path, authority: &Authority, name: &str, valid: Duration) -> Result<Files> {
    let here = Ipv4Addr::LOCALHOST.to_string();
    let made = authority.sign(Purpose::Member, name, &[here], valid)?;
    let file = |end: &str| dir.join(format!("{name}.{end}"));
    fs::write(file("ca"), authority.issued().certificate)?;
    fs::write(file("pem"), made.certificate)?;
    fs::write(file("key"), made.key)?;
    Ok(Files { ca: file("ca"), own: Some((file("pem"), file("key"))) })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_alert_is_posted_over_https_to_a_webhook_with_a_system_trusted_ca() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let hook = issue(dir.path(), &Authority::new("public", DAY)?, "hook", DAY)?;
    // The CA expires long before the certificate: that is what the alert is about.
    let member = issue(dir.path(), &Authority::new("cluster", DAY)?, "node1", DAY * 365)?;
    let (certificate, key) = member.own.context("it has one")?;
    let settings = format!(
        "[health]\nwebhook_url = \"https://{}/alerts\"\n\n[security]\nmode = \"both\"\nca = {:?}\n\
         certificate = {certificate:?}\nkey = {key:?}\nmembers = [\"node1\"]\n",
        listener.local_addr()?,
        member.ca,
    );
    let mut cluster = Cluster::prepare_with(1, &settings)?;
    let trusted = format!("SSL_CERT_FILE={}", hook.ca.display());
    cluster.spawn_under(MemberId(1), &["env", &trusted])?;
    cluster.wait_healthy().await?;
    let client = Client::new(ClientConfig::new([cluster.endpoints()]))?;
    // Frequent health checks, so that the alert is raised soon.
    client.put_setting(&Name::new("health_interval_ms")?, "100").await?;

    let (stream, _) = soon("the webhook is called", listener.accept()).await?;
    let acceptor = Acceptor::of_anybody(Mode::Tls, Certificates::open(hook)?)?;
    let mut stream = soon("the TLS handshake", acceptor.accept(stream)).await?.stream;
    let mut post = String::new();
    while !post.contains("\"revision\":") {
        let mut some = [0; 1024];
        let count = soon("the request", stream.read(&mut some)).await?;
        ensure!(count > 0, "it ended after {post}");
        post.push_str(std::str::from_utf8(&some[..count])?);
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await?;
    ensure!(post.starts_with("POST /alerts HTTP/1.1\r\n"), "{post}");
    ensure!(post.contains(r#"the CA certificate \"cluster\" expires at"#), "{post}");
    Ok(())
}
