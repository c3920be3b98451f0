//! A minimal HTTP client, for the calls that the command does not offer.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
};

use anyhow::{Context as _, Result};
use quorate_testkit::internal::DEADLINE;
use quorate_tests::command::Ran;
use serde_json::json;

/// Sends `METHOD PATH [BODY]`. Returns the status as the exit code. The output has the content type as a line of JSON, as
/// the recorded lists do, and then the response's body.
pub(crate) fn request(address: SocketAddr, line: &str) -> Result<Ran> {
    let (method, rest) = line.split_once(' ').context("a request has a path")?;
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    // HTTP/1.0, so that the response is not chunked.
    let headers = format!("Host: {address}\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes())?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").context("no response")?;
    let code = head.split(' ').nth(1).context("no status")?.parse()?;
    let content_type = head.lines().find_map(|line| line.strip_prefix("content-type: "));
    let content_type = json!({ content_type.unwrap_or_default(): true });
    Ok(Ran { code, stdout: format!("{content_type}\n{body}"), stderr: String::new() })
}
