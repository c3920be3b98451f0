//! Every method of the gRPC interface, by the path that it has over HTTP, and its messages as JSON.
//!
//! Follows from the descriptors: a new method or field needs nothing here. Names are those of `proto/quorate/v1`; records,
//! lists and change streams look as with `--output json`.

mod answer;
mod event;
mod query;
mod request;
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

/// The services that coordinators serve to each other, and those that workers serve.
const OTHERS: [&str; 6] = [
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

/// A method.
#[derive(Debug, Clone)]
pub struct Method(MethodDescriptor);

/// A part of an answer.
#[derive(Debug, Clone, PartialEq)]
pub struct Part {
    /// What it says: one line of JSON.
    pub json: String,
    /// Where a change stream goes on after it.
    pub resume: Option<String>,
}

impl Default for Methods {
    fn default() -> Self {
        let pool = DescriptorPool::decode(DESCRIPTORS).expect("the build has made the descriptors");
        let services = pool.services().filter(|service| !OTHERS.contains(&service.name()));
        let of = |service: ServiceDescriptor| service.methods().collect::<Vec<_>>();
        Self(services.flat_map(of).map(|method| (path(&method), Method(method))).collect())
    }
}

impl Methods {
    /// The method with this path, such as `store/put`.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<&Method> {
        self.0.get(path)
    }

    /// All of them, by their paths.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Method)> {
        self.0.iter().map(|(path, method)| (path.as_str(), method))
    }
}

/// `store/put` for `StoreService.Put`; `watch` for `WatchService.Watch`.
fn path(method: &MethodDescriptor) -> String {
    let service = shape::kebab(method.parent_service().name().trim_end_matches("Service"));
    let name = shape::kebab(method.name());
    if service == name { service } else { format!("{service}/{name}") }
}

impl Method {
    /// Its path for gRPC.
    #[must_use]
    pub fn grpc_path(&self) -> String {
        format!("/{}/{}", self.0.parent_service().full_name(), self.0.name())
    }

    /// Whether it changes nothing.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        let options = self.0.method_descriptor_proto().options.as_ref();
        options.is_some_and(|it| it.idempotency_level() == IdempotencyLevel::NoSideEffects)
    }

    /// Whether it has many answers, or none yet.
    #[must_use]
    pub fn is_stream(&self) -> bool {
        self.0.is_server_streaming() && !self.0.is_client_streaming()
    }

    /// The names of the fields of a request.
    #[must_use]
    pub fn fields(&self) -> Vec<String> {
        self.0.input().fields().map(|field| field.name().to_owned()).collect()
    }

    /// Encodes a request.
    ///
    /// # Errors
    /// [`ConvertError`] for an unknown field, or a value that does not fit.
    pub fn request(&self, json: &Value) -> Result<Vec<u8>, ConvertError> {
        Ok(request::message(&self.0.input(), json)?.encode_to_vec())
    }

    /// Reads an answer. One of a change stream has a part for each event.
    ///
    /// # Errors
    /// [`ConvertError`] when it is none.
    pub fn answer(&self, encoded: &[u8]) -> Result<Vec<Part>, ConvertError> {
        if self.0.output().name() == "WatchResponse" {
            return event::parts(encoded);
        }
        let answer = DynamicMessage::decode(self.0.output(), encoded);
        let answer = answer.map_err(|error| ConvertError::new("", error.to_string()))?;
        Ok(vec![Part { json: text(&answer::message(&answer)?), resume: None }])
    }
}

/// What has only texts as names can always be written.
fn text(found: &impl Serialize) -> String {
    serde_json::to_string(found).expect("names are texts")
}

#[cfg(test)]
mod tests;
