//! Calls of etcd's API with requests in JSON, over gRPC and through the gateway.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_client::access::security::Security;
use quorate_etcd_api::json::{Method, PATHS};
use quorate_node::Node;
use quorate_testkit::{TestCluster, internal::Channel};
use serde_json::{Deserializer, Value};

use crate::{
    raw::call_with,
    sockets::{cluster::restart, secured::ask_at},
};

/// The text of a refusal.
pub(crate) const DENIED: &str = "etcdserver: permission denied";
/// What a caller without credentials is told.
pub(crate) const NO_USER: &str = "etcdserver: user name is empty";

/// The first response, or the text of the error. A watch that is not created is an error.
pub(crate) type Answer = Result<Value, String>;

/// Restarts the first member with the API.
pub(crate) async fn turn_on(cluster: &mut TestCluster) {
    cluster.serve_etcd(1);
    restart(cluster, 1).await;
}

/// Bytes as they are in JSON.
pub(crate) fn b(text: &str) -> String {
    STANDARD.encode(text)
}

/// The texts in a response, decoded where they are base64.
pub(crate) fn texts(value: &Value) -> String {
    match value {
        Value::String(text) => match STANDARD.decode(text) {
            Ok(bytes) => format!("{text} {} ", String::from_utf8_lossy(&bytes)),
            Err(_) => format!("{text} "),
        },
        Value::Array(items) => items.iter().map(texts).collect(),
        Value::Object(fields) => fields.values().map(texts).collect(),
        _ => String::new(),
    }
}

/// Each of the gateway's paths with its method, such as `KV/Range`.
fn routes() -> impl Iterator<Item = (&'static str, &'static str)> {
    PATHS.into_iter().map(|(path, grpc)| (path, grpc.split_once('.').unwrap().1))
}

/// All methods. One with several paths comes several times.
pub(crate) fn methods() -> impl Iterator<Item = &'static str> {
    routes().map(|it| it.1)
}

/// The gateway's paths for a method.
pub(crate) fn paths(method: &str) -> impl Iterator<Item = &'static str> {
    routes().filter(move |it| it.1 == method).map(|it| it.0)
}

pub(crate) async fn over_grpc(
    channel: &Channel,
    method: &str,
    request: &Value,
    metadata: &[(&'static str, &str)],
) -> Answer {
    let path = paths(method).next().unwrap_or_else(|| panic!("there is no method {method}"));
    let method = Method::at(path).unwrap();
    let message = method.requests(request.to_string().as_bytes()).unwrap().remove(0);
    let response = call_with(channel, method.path, message, metadata).await;
    let response = response.map_err(|status| status.message().to_owned())?;
    answer(serde_json::from_slice(&method.response(response).unwrap()).unwrap())
}

pub(crate) async fn over_json(
    node: &Node,
    security: &Security,
    path: &str,
    request: &Value,
    headers: &[(&'static str, &str)],
) -> Answer {
    let (address, what) = (node.client_address(), format!("POST /v3/{path}"));
    let host = address.to_string();
    let headers = headers.iter().copied().chain([("Host", host.as_str())]);
    let headers: Vec<_> = headers.map(|(name, value)| format!("{name}: {value}")).collect();
    let headers: Vec<_> = headers.iter().map(String::as_str).collect();
    let (_, body) = ask_at(address, security, &what, &headers, &request.to_string()).await;
    // In a stream, the size of a chunk comes first.
    let json = &body[body.find('{').unwrap_or_else(|| panic!("{path}: {body:?}"))..];
    answer(Deserializer::from_str(json).into_iter().next().unwrap().unwrap())
}

fn answer(json: Value) -> Answer {
    let errors = [&json["message"], &json["error"]["message"], &json["result"]["cancel_reason"]];
    match errors.iter().find_map(|it| it.as_str()) {
        Some(error) => Err(error.to_owned()),
        None => Ok(json),
    }
}
