//! Listing and ending the cluster's sessions. For a client's own sessions, see [`crate::sessions::session`].

pub mod evictions;
pub(crate) mod exactly_once;
pub(crate) mod job;
pub mod locks;
pub mod session;

use std::time::Duration;

use quorate_core::SessionId;
use quorate_proto::{
    ConvertError,
    convert::{access::attributed_label, each, write::required_session},
    rpc, v1,
};

use crate::{call::Call, client::Client};

impl Client {
    /// Lists the live sessions, in the order in which they were opened.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// for session in client.list_sessions().await?.value {
    ///     println!("{} holds {} records", session.id, session.held);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn list_sessions(&self) -> Call<rpc::session::List, Vec<FoundSession>> {
        Call::read(self, rpc::session::List(Default::default()))
            .decode(|response| each(response.sessions, "sessions", found_session))
            .in_pages()
    }

    /// Immediately ends a session of this account, with everything that it holds. Its holder must have stopped;
    /// otherwise use [`Client::evict_session`]. Fails with the reason `SESSION_EXPIRED` if it has already ended.
    pub fn end_session(&self, id: SessionId) -> Call<rpc::session::Close> {
        Call::control(self, rpc::session::Close(session::close_request(id)))
    }
}

/// A live session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundSession {
    /// The session's id.
    pub id: SessionId,
    /// The time to live after the last keep-alive.
    pub ttl: Duration,
    /// The holder's label, prefixed with its account if that is known: see
    /// [`account_and_label`](quorate_core::access::account_and_label).
    pub label: String,
    /// The number of entries, workers and partitions that the session holds.
    pub held: u32,
}

fn found_session(session: v1::SessionSummary) -> Result<FoundSession, ConvertError> {
    Ok(FoundSession {
        id: required_session(session.id, "id")?,
        ttl: Duration::from_millis(session.ttl_ms),
        label: attributed_label(&session.account, session.label),
        held: session.held,
    })
}
