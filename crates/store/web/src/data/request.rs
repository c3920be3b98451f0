//! Converts the JSON of a call to its gRPC request, within the budget for decoding.

use axum::body::Bytes;
use quorate_grpc::{identity::Identity, service::call::decoding::Budget};
use quorate_json::messages::Method;
use quorate_proto::{ConvertError, ErrorDetails};
use serde_json::Value;
use tonic::Status;

use super::frames::frame;

/// A call whose request is not converted yet.
pub(super) struct JsonCall {
    pub(super) method: &'static Method,
    /// For a watch, the browser's `Last-Event-ID`.
    pub(super) last_event: Option<String>,
}

/// A call as the gRPC services take it.
pub(super) struct GrpcCall {
    pub(super) method: Method,
    pub(super) framed: Bytes,
}

impl JsonCall {
    /// Converts a request body. An empty one stands for `{}`.
    pub(super) fn with_text(
        self,
        text: &[u8],
        budget: &Budget,
        sender: &Identity,
    ) -> Result<GrpcCall, Status> {
        let text = if text.trim_ascii().is_empty() { b"{}" } else { text };
        if self.method.has_pages() || self.last_event.is_some() {
            // These requests are rearranged, which takes a tree.
            let _reservation = budget.reserve_json_tree(sender, text)?;
            let json = serde_json::from_slice(text).map_err(|error| {
                let rule = format!("must be a JSON object: {error}");
                ErrorDetails::from(ConvertError::new("body", rule))
            })?;
            return self.with_value(json);
        }

        budget.check_json_lists(text)?;
        let encoded = self.method.request_from_text(text).map_err(ErrorDetails::from)?;
        Ok(GrpcCall { method: self.method.clone(), framed: frame(encoded) })
    }

    /// Converts a parsed request.
    pub(super) fn with_value(self, mut json: Value) -> Result<GrpcCall, Status> {
        if let (Some(last), Value::Object(fields)) = (self.last_event, &mut json) {
            for start in ["now", "from_revision", "snapshot"] {
                fields.remove(start);
            }
            fields.insert("resume".to_owned(), last.into());
        }

        let method = self.method.for_request(&json);
        let framed = frame(method.request(&json).map_err(ErrorDetails::from)?);
        Ok(GrpcCall { method, framed })
    }
}
