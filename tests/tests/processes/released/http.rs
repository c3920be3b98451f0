//! HTTP routes keep their status codes, content types and JSON fields.
//!
//! `http.txt` has the format of `answers`, with `METHOD PATH [BODY]` as the command and the status as
//! the exit code.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpStream},
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use quorate_testkit::internal::DEADLINE;
use quorate_tests::command::Ran;
use serde_json::json;

use crate::released::{
    Release,
    answers::{Compare, replay},
    exceptions::check,
    store,
};

/// Requests with the responses of a coordinator on the stored data.
pub(crate) const LIST: &str = "http.txt";

#[test]
#[ignore = "slow"]
fn http_routes_stay() -> Result<()> {
    for release in Release::WITH_WORKERS {
        let member = store::open_as_recorded(*release)?;
        let broken = replay(&member, &release.read(LIST)?, Compare::Types)?;
        check(*release, "HTTP routes", "restore the route, its status and its fields.", broken);
    }
    Ok(())
}

/// Sends `METHOD PATH [BODY]`. An event stream is read up to the first event that is not a snapshot page.
pub(crate) fn request(address: SocketAddr, line: &str) -> Result<Ran> {
    let (method, rest) = line.split_once(' ').context("a request has a path")?;
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    // HTTP/1.0, so that the response is not chunked.
    let headers = format!("Host: {address}\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes())?;
    let mut lines = BufReader::new(stream).lines();
    let status = lines.next().context("no response")??;
    let code = status.split(' ').nth(1).context("no status")?.parse()?;
    let mut output = Vec::new();
    let until = Instant::now() + DEADLINE;
    for line in lines {
        ensure!(Instant::now() < until, "the response to {path} does not end");
        let line = line?;
        output.push(match line.strip_prefix("content-type: ") {
            // As a field name, because values are compared by type only.
            Some(kind) => json!({ kind: true }).to_string(),
            None => line.trim_start_matches("data: ").to_owned(),
        });
        if line.starts_with("data: ") && !line.contains("\"type\":\"snapshot\"") {
            break;
        }
    }
    Ok(Ran { code, stdout: output.join("\n"), stderr: String::new() })
}
