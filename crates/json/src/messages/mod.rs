//! Maps HTTP paths to gRPC methods, and converts their messages to and from JSON.
//!
//! Driven by the protobuf descriptors, so a new method or field needs no change here. Names are
//! those in `proto/quorate/v1`. Records, lists and change streams look the same as with
//! `--output json`.

mod event;
mod query;
mod request;
mod response;
mod shape;

use std::collections::BTreeMap;

use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DynamicMessage, MethodDescriptor, ServiceDescriptor,
    prost_types::method_options::IdempotencyLevel,
};
use quorate_proto::{ConvertError, DESCRIPTORS};
use serde::Serialize;
use serde_json::Value;

pub use self::query::from_query;

/// Internal services, which are not exposed: those between coordinators, and those that workers
/// serve.
const INTERNAL_SERVICES: [&str; 6] = [
    "RaftService",
    "ForwardService",
    "SeedService",
    "DeadlineService",
    "ReadmissionService",
    "LinkService",
];

/// All methods that clients may call.
#[derive(Debug, Clone)]
pub struct Methods(BTreeMap<String, Method>);

/// A gRPC method that can be called with JSON.
#[derive(Debug, Clone)]
pub struct Method(MethodDescriptor);

/// One JSON document of a response: the whole response, or one event of a change stream.
#[derive(Debug, Clone, PartialEq)]
pub struct Part {
    /// The content, as one line of JSON.
    pub json: String,
    /// The token for resuming a change stream after this part.
    pub resume: Option<String>,
}

impl Default for Methods {
    fn default() -> Self {
        let pool = DescriptorPool::decode(DESCRIPTORS).expect("the build has made the descriptors");
        let services =
            pool.services().filter(|service| !INTERNAL_SERVICES.contains(&service.name()));
        let of = |service: ServiceDescriptor| service.methods().collect::<Vec<_>>();
        Self(services.flat_map(of).map(|method| (path(&method), Method(method))).collect())
    }
}

impl Methods {
    /// Returns the method at an HTTP path such as `store/put`.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<&Method> {
        self.0.get(path)
    }

    /// Iterates over all methods with their paths, sorted by path.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Method)> {
        self.0.iter().map(|(path, method)| (path.as_str(), method))
    }
}

/// Returns a method's HTTP path: `store/put` for `StoreService.Put`, `watch` for
/// `WatchService.Watch`.
fn path(method: &MethodDescriptor) -> String {
    let service = shape::kebab(method.parent_service().name().trim_end_matches("Service"));
    let name = shape::kebab(method.name());
    if service == name { service } else { format!("{service}/{name}") }
}

impl Method {
    /// Returns the method's gRPC path.
    #[must_use]
    pub fn grpc_path(&self) -> String {
        format!("/{}/{}", self.0.parent_service().full_name(), self.0.name())
    }

    /// Returns whether the method has no side effects.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        let options = self.0.method_descriptor_proto().options.as_ref();
        options.is_some_and(|it| it.idempotency_level() == IdempotencyLevel::NoSideEffects)
    }

    /// Returns whether the method takes one request and streams its responses.
    #[must_use]
    pub fn is_stream(&self) -> bool {
        self.0.is_server_streaming() && !self.0.is_client_streaming()
    }

    /// Returns the names of the request's fields.
    #[must_use]
    pub fn fields(&self) -> Vec<String> {
        self.0.input().fields().map(|field| field.name().to_owned()).collect()
    }

    /// Converts a JSON request to encoded protobuf.
    ///
    /// # Errors
    /// [`ConvertError`] for an unknown field or an invalid value.
    pub fn request(&self, json: &Value) -> Result<Vec<u8>, ConvertError> {
        Ok(request::message(&self.0.input(), json)?.encode_to_vec())
    }

    /// Converts an encoded response to JSON. A change stream response gives one part per event.
    ///
    /// # Errors
    /// [`ConvertError`] if the bytes are not a valid response.
    pub fn answer(&self, encoded: &[u8]) -> Result<Vec<Part>, ConvertError> {
        if self.0.output().name() == "WatchResponse" {
            return event::parts(encoded);
        }
        let answer = DynamicMessage::decode(self.0.output(), encoded);
        let answer = answer.map_err(|error| ConvertError::new("", error.to_string()))?;
        Ok(vec![Part { json: text(&response::message(&answer)?), resume: None }])
    }
}

/// Serializes a value to JSON, which cannot fail because all map keys are strings.
fn text(found: &impl Serialize) -> String {
    serde_json::to_string(found).expect("names are texts")
}

#[cfg(test)]
mod tests;
