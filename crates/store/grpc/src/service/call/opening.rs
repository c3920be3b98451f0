//! A session that a call opens together with its write.
//!
//! The request and the response carry it in headers, so every write can do that. `quorate_core` explains provisional ids.

use std::sync::{Arc, OnceLock};

use axum::http::HeaderMap;
use quorate_control::coordinator::Coordinator;
use quorate_core::{ClusterId, Command, SessionId, internal::protected};
use quorate_proto::{convert::write::required_session, internal::InHeader as _, v1};
use tonic::{Status, metadata::MetadataMap};

/// What a call has asked for, and the session once it is open.
#[derive(Debug)]
pub struct Opening {
    cluster: ClusterId,
    command: Command,
    is_protected: bool,
    pub(super) opened: OnceLock<SessionId>,
}

impl Opening {
    /// Reads the headers of a request.
    pub(super) fn of(headers: &HeaderMap) -> Result<Option<Arc<Self>>, Status> {
        if !headers.contains_key(v1::SessionOpening::HEADER) {
            return Ok(None);
        }
        let metadata = MetadataMap::from_headers(headers.clone());
        let Some(asked) = v1::SessionOpening::read_from(&metadata)? else { return Ok(None) };

        let provisional = required_session(asked.provisional, "provisional")?;
        let command =
            Command::OpenSessionOnce { provisional, ttl_ms: asked.ttl_ms, label: asked.label };
        let cluster = ClusterId(asked.cluster_id);
        Ok(Some(Arc::new(Self {
            cluster,
            command,
            is_protected: asked.protect,
            opened: OnceLock::new(),
        })))
    }

    /// Returns the command that opens the session. `None` if the client means another cluster, where its write may have been
    /// applied already.
    pub(crate) fn command_in(&self, coordinator: &Coordinator) -> Option<Command> {
        if self.cluster != coordinator.cluster_id() {
            return None;
        }
        let open = self.command.clone();
        Some(if self.is_protected { protected(&coordinator.view().state, open) } else { open })
    }

    /// Names the session in the headers of the response, if it is open.
    pub(super) fn report(&self, headers: &mut HeaderMap) {
        let Some(id) = self.opened.get() else { return };
        let mut metadata = MetadataMap::new();
        v1::SessionId::from(*id).insert_into(&mut metadata);
        headers.extend(metadata.into_headers());
    }
}
