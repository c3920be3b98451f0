//! The JSON gateway, over plain HTTP/1.1 so that chunks are visible.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use quorate_testkit::internal::DEADLINE;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    time::timeout,
};

use crate::keys::etcd::start;

/// Sends a request, and reads the response up to its body. `headers` may replace the Host.
async fn send(
    address: SocketAddr,
    request: &str,
    headers: &str,
    body: &str,
) -> Result<(u16, BufReader<TcpStream>)> {
    let mut connection = BufReader::new(TcpStream::connect(address).await?);
    let host =
        if headers.contains("Host:") { String::new() } else { format!("Host: {address}\r\n") };
    let head = format!(
        "{request} HTTP/1.1\r\n{host}{headers}Connection: close\r\nContent-Length: {}",
        body.len()
    );
    connection.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?;
    let status = line(&mut connection).await?;
    let code =
        status.strip_prefix("HTTP/1.1 ").and_then(|it| it.get(..3)).context("not HTTP/1.1")?;
    while !line(&mut connection).await?.is_empty() {}
    Ok((code.parse()?, connection))
}

async fn line(connection: &mut BufReader<TcpStream>) -> Result<String> {
    let mut line = String::new();
    ensure!(timeout(DEADLINE, connection.read_line(&mut line)).await?? > 0, "closed");
    Ok(line.trim_end().to_owned())
}

/// Fails unless the next chunk is exactly one JSON value.
async fn chunk(connection: &mut BufReader<TcpStream>) -> Result<Value> {
    let mut bytes = vec![0; usize::from_str_radix(&line(connection).await?, 16)? + 2];
    timeout(DEADLINE, connection.read_exact(&mut bytes)).await??;
    Ok(serde_json::from_slice(&bytes)?)
}

pub(crate) async fn exchange(
    address: SocketAddr,
    request: &str,
    headers: &str,
    body: &str,
) -> Result<(u16, Value)> {
    let (code, body) = text(address, request, headers, body).await?;
    Ok((code, serde_json::from_str(&body).context(body)?))
}

pub(crate) async fn text(
    address: SocketAddr,
    request: &str,
    headers: &str,
    body: &str,
) -> Result<(u16, String)> {
    let (code, mut connection) = send(address, request, headers, body).await?;
    let mut body = String::new();
    timeout(DEADLINE, connection.read_to_string(&mut body)).await??;
    Ok((code, body))
}

#[tokio::test]
async fn the_gateway_serves_keys_watches_and_errors_as_json() -> Result<()> {
    let (cluster, id, api) = start(1, "").await?;
    let address = cluster.endpoint(id);
    let call = async |request, body| exchange(address, request, "", body).await;
    assert_eq!(
        call("GET /version", "").await?,
        (200, json!({ "etcdserver": "3.5.24", "etcdcluster": "3.5.0" }))
    );
    assert_eq!(call("GET /health", "").await?, (200, json!({ "health": "true", "reason": "" })));
    let (code, auth) = call("POST /v3/auth/status", "").await?;
    assert_eq!((code, &auth["enabled"], &auth["authRevision"]), (200, &json!(null), &json!("1")));

    // "YQ==" is "a", "Yg==" is "b" and "MQ==" is "1".
    let (code, mut watch) =
        send(address, "POST /v3/watch", "", r#"{"create_request":{"key":"YQ=="}}"#).await?;
    assert_eq!((code, &chunk(&mut watch).await?["result"]["created"]), (200, &json!(true)));
    let (_, put) = call("POST /v3/kv/put", r#"{"key":"YQ==","value":"MQ==","unknown":1}"#).await?;
    let revision = api.list("a").await?[0].mod_revision.to_string();
    assert_eq!(put["header"]["revision"], revision);
    let key = json!({ "key": "YQ==", "value": "MQ==", "version": "1", "create_revision": revision, "mod_revision": revision });
    for (request, body) in [
        ("POST /v3/kv/range", r#"{"key":"MQ==","range_end":"Yg==","limit":5}"#),
        ("POST /v3beta/kv/range", r#"{"key":"MQ==","rangeEnd":"Yg==","limit":"5"}"#),
    ] {
        let (code, range) = call(request, body).await?;
        assert_eq!((code, &range["kvs"], &range["count"]), (200, &json!([key]), &json!("1")));
    }
    assert_eq!(chunk(&mut watch).await?["result"]["events"], json!([{ "kv": key }]));
    call("POST /v3/kv/deleterange", r#"{"key":"YQ=="}"#).await?;
    assert_eq!(chunk(&mut watch).await?["result"]["events"][0]["type"], "DELETE");

    for (request, body, status, code, text) in [
        ("POST /v3/kv/put", "{}", 400, 3, "etcdserver: key is not provided"),
        (
            "POST /v3/kv/put",
            r#"{"key":"YQ==","lease":"5"}"#,
            404,
            5,
            "etcdserver: requested lease not found",
        ),
        (
            "POST /v3/kv/range",
            r#"{"key":"YQ==","revision":"999"}"#,
            400,
            11,
            "is a future revision",
        ),
        ("POST /v3/kv/put", "{", 400, 3, ""),
        ("POST /v3/cluster/member/add", "{}", 501, 12, "see `quorate member add --help`"),
        ("GET /v3/kv/range", "", 405, 12, "use POST"),
    ] {
        let (observed, error) = call(request, body).await?;
        assert_eq!(
            (observed, &error["code"], &error["error"]),
            (status, &json!(code), &error["message"]),
            "{error}"
        );
        assert!(error["message"].as_str().unwrap().ends_with(text), "{error}");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_foreign_web_page_cannot_write_through_the_client_address() -> Result<()> {
    let (cluster, id, api) = start(1, "").await?;
    let address = cluster.endpoint(id);
    for headers in ["Origin: http://foreign.example\r\n", "Host: foreign.example\r\n"] {
        let (code, error) =
            exchange(address, "POST /v3/kv/put", headers, r#"{"key":"YQ=="}"#).await?;
        assert_eq!(code, 403, "{headers}: {error}");
    }
    // A gRPC frame that puts the key "a".
    let (headers, frame) = ("Content-Type: application/grpc\r\n", "\0\0\0\0\x03\x0a\x01a");
    for request in ["POST /etcdserverpb.KV/Put", "POST /quorate.v1.StoreService/Put"] {
        assert_eq!(exchange(address, request, headers, frame).await?.0, 404, "{request}");
    }
    assert_eq!(api.list("a").await?, []);
    Ok(())
}
