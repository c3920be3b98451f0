//! The JSON gateway's paths and encoding: bytes are base64, 64-bit numbers are strings, and defaults are left out.

use std::sync::LazyLock;

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MethodDescriptor, SerializeOptions,
};
use serde_json::{Value, json};
use serde_path_to_error::Track;
use tonic::Status;

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(crate::DESCRIPTORS).expect("descriptors are made by the build")
});

/// Each HTTP path after the version, and its gRPC path.
pub const PATHS: [(&str, &str); 27] = [
    ("kv/range", "/etcdserverpb.KV/Range"),
    ("kv/put", "/etcdserverpb.KV/Put"),
    ("kv/deleterange", "/etcdserverpb.KV/DeleteRange"),
    ("kv/txn", "/etcdserverpb.KV/Txn"),
    ("kv/compaction", "/etcdserverpb.KV/Compact"),
    ("watch", "/etcdserverpb.Watch/Watch"),
    ("lease/grant", "/etcdserverpb.Lease/LeaseGrant"),
    ("lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("lease/keepalive", "/etcdserverpb.Lease/LeaseKeepAlive"),
    ("lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("kv/lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("kv/lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("kv/lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("cluster/member/list", "/etcdserverpb.Cluster/MemberList"),
    ("maintenance/alarm", "/etcdserverpb.Maintenance/Alarm"),
    ("maintenance/status", "/etcdserverpb.Maintenance/Status"),
    ("maintenance/defragment", "/etcdserverpb.Maintenance/Defragment"),
    ("auth/authenticate", "/etcdserverpb.Auth/Authenticate"),
    ("auth/status", "/etcdserverpb.Auth/AuthStatus"),
    ("lock/lock", "/v3lockpb.Lock/Lock"),
    ("lock/unlock", "/v3lockpb.Lock/Unlock"),
    ("election/campaign", "/v3electionpb.Election/Campaign"),
    ("election/proclaim", "/v3electionpb.Election/Proclaim"),
    ("election/leader", "/v3electionpb.Election/Leader"),
    ("election/observe", "/v3electionpb.Election/Observe"),
    ("election/resign", "/v3electionpb.Election/Resign"),
];

/// A method of the gateway.
#[derive(Debug, Clone)]
pub struct Method {
    /// The method's gRPC path.
    pub path: &'static str,
    descriptor: MethodDescriptor,
}

/// Strips the version prefix, such as `/v3/`. Returns `None` if `path` is not a gateway path.
#[must_use]
pub fn after_version(path: &str) -> Option<&str> {
    ["/v3/", "/v3beta/", "/v3alpha/"].into_iter().find_map(|it| path.strip_prefix(it))
}

/// Returns the JSON body of an error response.
#[must_use]
pub fn error(status: &Status) -> Value {
    json!({ "error": status.message(), "code": i32::from(status.code()), "message": status.message() })
}

impl Method {
    /// Looks up a method by its HTTP path after the version.
    #[must_use]
    pub fn at(path: &str) -> Option<Self> {
        let (_, path) = PATHS.into_iter().find(|it| it.0 == path)?;
        let (service, method) = path[1..].split_once('/')?;
        let descriptor =
            POOL.get_service_by_name(service)?.methods().find(|it| it.name() == method)?;
        Some(Self { path, descriptor })
    }

    /// Returns whether the method streams its responses.
    #[must_use]
    pub fn is_stream(&self) -> bool {
        self.descriptor.is_server_streaming()
    }

    /// Converts the JSON requests in a body to encoded protobuf. Field names may be in snake or
    /// camel case, and unknown ones are ignored.
    ///
    /// # Errors
    /// Fails if the body is not valid JSON for this method's request.
    pub fn requests(&self, body: &[u8]) -> Result<Vec<Vec<u8>>, Status> {
        let options = DeserializeOptions::new().deny_unknown_fields(false);
        let read = |json: Result<Value, serde_json::Error>| {
            let (json, mut track) = (json.map_err(|it| it.to_string())?, Track::new());
            let json = serde_path_to_error::Deserializer::new(json, &mut track);
            let message =
                DynamicMessage::deserialize_with_options(self.descriptor.input(), json, &options);
            message.map(|it| it.encode_to_vec()).map_err(|error| match track.path() {
                path if path.iter().len() == 0 => error.to_string(),
                path => format!("{path}: {error}"),
            })
        };
        let most = if self.descriptor.is_client_streaming() { usize::MAX } else { 1 };
        let all = serde_json::Deserializer::from_slice(body).into_iter().take(most).map(read);
        let all: Result<Vec<_>, String> = all.collect();
        let all = all
            .map_err(|error| Status::invalid_argument(format!("invalid JSON request: {error}")))?;
        Ok(if all.is_empty() && most == 1 { vec![Vec::new()] } else { all })
    }

    /// Converts an encoded response to JSON. A streamed response becomes one line, wrapped in
    /// `result`.
    ///
    /// # Errors
    /// Fails if the bytes are not a response of this method.
    pub fn response(&self, encoded: Bytes) -> Result<Vec<u8>, Status> {
        let internal = |error: &dyn std::error::Error| Status::internal(error.to_string());
        let message = DynamicMessage::decode(self.descriptor.output(), encoded)
            .map_err(|it| internal(&it))?;
        let (before, after) = if self.is_stream() { ("{\"result\":", "}\n") } else { ("", "") };
        let (mut text, options) =
            (before.as_bytes().to_vec(), SerializeOptions::new().use_proto_field_name(true));
        let written =
            message.serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options);
        written.map_err(|it| internal(&it))?;
        text.extend(after.bytes());
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcdserverpb as pb;

    #[test]
    fn every_method_has_a_path() {
        let methods: std::collections::BTreeSet<_> =
            PATHS.iter().map(|it| Method::at(it.0).unwrap().path).collect();
        assert_eq!(methods.len(), POOL.services().map(|it| it.methods().len()).sum::<usize>());
    }

    #[test]
    fn requests_are_lenient_and_responses_have_etcds_spelling() {
        let range = Method::at("kv/range").unwrap();
        let body = br#"{"key": "YQ==", "rangeEnd": "Yg==", "limit": "7", "sort_order": "DESCEND", "sort_target": 3, "x": [], "revision": null}"#;
        let request = pb::RangeRequest::decode(&range.requests(body).unwrap()[0][..]).unwrap();
        assert_eq!(
            (&request.range_end[..], request.limit, request.sort_order, request.sort_target),
            (&b"b"[..], 7, 2, 3)
        );
        assert_eq!(range.requests(b" ").unwrap(), [[0_u8; 0]]);
        let nested = br#"{"success": [{"request_put": {"key": "not base64"}}]}"#;
        let error = Method::at("kv/txn").unwrap().requests(nested).unwrap_err();
        assert!(error.message().contains("success[0].request_put.key: invalid base64"), "{error}");
        let keep_alive = Method::at("lease/keepalive").unwrap();
        assert_eq!(keep_alive.requests(br#"{"ID": 1} {"ID": "-2"}"#).unwrap().len(), 2);
        let response = pb::LeaseKeepAliveResponse { header: None, id: 5, ttl: 0 }.encode_to_vec();
        assert_eq!(keep_alive.response(response.into()).unwrap(), b"{\"result\":{\"ID\":\"5\"}}\n");
    }
}
