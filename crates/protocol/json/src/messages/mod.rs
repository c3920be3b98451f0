//! Maps HTTP paths to gRPC methods, and converts their messages to and from JSON.
//!
//! Driven by the protobuf descriptors, so a new method or field needs no change here. Names are
//! those in `proto/quorate/v1`. Records, lists and change streams look the same as with
//! `--output json`.

mod event;
mod list;
mod query;
mod request;
mod response;
mod rows;
mod scalar;
mod shape;
mod wire;

use std::collections::BTreeMap;

use prost_reflect::{
    DescriptorPool, FieldDescriptor, MethodDescriptor, ServiceDescriptor,
    prost_types::method_options::IdempotencyLevel,
};
use quorate_proto::{ConvertError, DESCRIPTORS, internal::CLIENT_SERVICES};
use serde::Serialize;
use serde_json::Value;

pub use self::query::from_query;

/// All methods that clients may call.
#[derive(Debug, Clone)]
pub struct Methods(BTreeMap<String, Method>);

/// A gRPC method that can be called with JSON.
#[derive(Debug, Clone)]
pub struct Method(
    MethodDescriptor,
    /// For a list that is read in pages, its field in `ListPageRequest`.
    Option<FieldDescriptor>,
);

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
            pool.services().filter(|service| CLIENT_SERVICES.contains(&service.full_name()));
        let of = |service: ServiceDescriptor| service.methods().collect::<Vec<_>>();
        Self(services.flat_map(of).map(|method| (path(&method), Method(method, None))).collect())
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
    /// Returns the method that serves `request`: the paginated form of a list if it asks for a page,
    /// and otherwise this one.
    #[doc(hidden)]
    #[must_use]
    pub fn for_request(&self, request: &Value) -> Self {
        let is_paged = list::PAGE_FIELDS.iter().any(|name| request.get(name).is_some());
        Self(self.0.clone(), is_paged.then(|| list::field_for(&self.0.input())).flatten())
    }

    /// Returns the method's gRPC path.
    #[must_use]
    pub fn grpc_path(&self) -> String {
        if self.1.is_some() {
            return list::GRPC_PATH.to_owned();
        }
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
        let input = self.0.input();
        let page = list::field_for(&input).map(|_| list::PAGE_FIELDS.map(str::to_owned));
        input
            .fields()
            .map(|field| field.name().to_owned())
            .chain(page.into_iter().flatten())
            .collect()
    }

    /// Converts a JSON request to encoded protobuf.
    ///
    /// # Errors
    /// [`ConvertError`] for an unknown field or an invalid value.
    pub fn request(&self, json: &Value) -> Result<Vec<u8>, ConvertError> {
        match &self.1 {
            Some(field) => list::page_request(field, &self.0.input(), json),
            None => request::from_value(&self.0.input(), json),
        }
    }

    /// Like [`Self::request`], for JSON text. It needs memory only for the result. The text cannot ask for a page.
    ///
    /// # Errors
    /// [`ConvertError`] also if the text is not JSON.
    pub fn request_from_text(&self, text: &[u8]) -> Result<Vec<u8>, ConvertError> {
        request::from_text(&self.0.input(), text)
    }

    /// Returns whether a request may ask for a page, which [`Self::for_request`] finds out.
    #[must_use]
    pub fn has_pages(&self) -> bool {
        list::field_for(&self.0.input()).is_some()
    }

    /// Converts an encoded response to JSON. A change stream response gives one part per event.
    ///
    /// # Errors
    /// [`ConvertError`] if the bytes are not a valid response.
    pub fn answer(&self, encoded: &[u8]) -> Result<Vec<Part>, ConvertError> {
        if self.0.output().name() == "WatchResponse" {
            return event::parts(encoded);
        }
        let output = self.0.output();
        let mut json = Vec::new();
        match &self.1 {
            Some(field) => list::page_response(&mut json, field, &output, encoded)?,
            None => response::message(&mut json, &output, encoded)?,
        }
        let json = String::from_utf8(json).expect("JSON is text");
        Ok(vec![Part { json, resume: None }])
    }
}

/// Serializes a value to JSON, which cannot fail because all map keys are strings.
fn text(found: &impl Serialize) -> String {
    serde_json::to_string(found).expect("names are texts")
}

/// Like [`text`], but appends to `json`.
fn write<T: Serialize + ?Sized>(json: &mut Vec<u8>, found: &T) {
    serde_json::to_writer(json, found).expect("names are texts");
}

#[cfg(test)]
mod tests;
