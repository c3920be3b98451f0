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
    convert::{access::attributed_label, write::required_session},
    v1,
};

use crate::{
    call::{Audited, Call, Carried, Operation, Read, rpc},
    client::Client,
};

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
    pub fn list_sessions(&self) -> Call<ListSessions> {
        Call::new(self, ListSessions)
    }

    /// Immediately ends a session of this account, with everything that it holds. Its holder must have stopped;
    /// otherwise use [`Client::evict_session`]. Fails with the reason `SESSION_EXPIRED` if it has already ended.
    pub fn end_session(&self, id: SessionId) -> Call<EndSession> {
        Call::new(self, EndSession { id })
    }
}

/// Lists sessions.
#[derive(Debug, Clone)]
pub struct ListSessions;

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

impl Read for ListSessions {}

impl Operation for ListSessions {
    type Output = Vec<FoundSession>;
    rpc!(
        Read,
        in pages,
        session_service_client::SessionServiceClient.list(ListSessionsRequest)
            -> ListSessionsResponse
    );

    fn request(&self, carried: Carried) -> v1::ListSessionsRequest {
        v1::ListSessionsRequest { read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::ListSessionsResponse) -> Result<Self::Output, ConvertError> {
        let session = |session: v1::SessionSummary| {
            let label = attributed_label(&session.account, session.label);
            Ok(FoundSession {
                id: required_session(session.id, "sessions.id")?,
                ttl: Duration::from_millis(session.ttl_ms),
                label,
                held: session.held,
            })
        };
        answer.sessions.into_iter().map(session).collect()
    }
}

/// Ends a session.
#[derive(Debug, Clone)]
pub struct EndSession {
    id: SessionId,
}

impl Audited for EndSession {}

impl Operation for EndSession {
    type Output = ();
    rpc!(
        Control,
        session_service_client::SessionServiceClient.close(CloseSessionRequest)
            -> CloseSessionResponse
    );

    fn request(&self, carried: Carried) -> v1::CloseSessionRequest {
        let session = Some(self.id.into());
        v1::CloseSessionRequest { session, holder_stopped: true, context: carried.context }
    }

    fn read(&self, _answer: v1::CloseSessionResponse) -> Result<(), ConvertError> {
        Ok(())
    }
}
