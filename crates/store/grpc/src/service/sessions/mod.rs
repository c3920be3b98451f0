//! `SessionService`: sessions (leases) that clients renew with keep-alives.

pub(crate) mod evictions;
pub(super) mod gathering;

use std::time::Duration;

use futures::{FutureExt as _, Stream, StreamExt as _, stream::BoxStream};
use prometheus::IntGauge;
use quorate_control::coordinator::Coordinator;
use quorate_core::{
    Command, Rejection, Reply, Session, SessionId, State,
    internal::{authorize_holdings, close_or_evict, held_by},
};
use quorate_proto::{
    ConvertError, ErrorDetails,
    convert::write::required_session,
    v1::{self, session_service_server::SessionService},
};
use quorate_replica::{
    header,
    outcome::{Fate, Unanswered},
};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming, async_trait};

use self::gathering::Gathering;
use super::{
    call::{
        caller::owns_sessions,
        read::Reader,
        write::{Sender, Writer, wrong_reply},
    },
    streams::lists,
};
use crate::{identity::Identity, metrics::SessionMetrics, rpc::status};

/// Maximum number of sessions in one request.
const SESSIONS_MAX: usize = 1_000;
/// Maximum number of in-flight requests on one stream. Further ones are not read until one
/// completes.
const IN_FLIGHT_MAX: usize = 32;

/// Implements `SessionService`.
#[derive(Clone)]
pub struct Sessions {
    pub(super) coordinator: Coordinator,
    /// Serves its reads.
    pub reader: Reader,
    /// Commits its writes.
    pub writer: Writer,
    pub(super) metrics: SessionMetrics,
    pub(super) gathering: Gathering,
    pub(super) shutdown: CancellationToken,
}

#[async_trait]
impl SessionService for Sessions {
    async fn open(
        &self,
        request: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let v1::OpenSessionRequest { ttl_ms, label, protect, job, context } = request;
        if job.is_some() && !protect {
            return Err(ConvertError::new("job", "requires protect").into());
        }
        let sender = Sender::new(context, &(ttl_ms, &label), caller)?;
        let mut command = match self.writer.opening(&sender) {
            Some(opening) => opening,
            None if protect => self.writer.open_protected(ttl_ms, label),
            None => Command::OpenSession { ttl_ms, label },
        };
        if let Some(job) = job {
            command = held_by(command, job.into());
        }
        let (header, reply) = self.writer.commit(command, &sender).await?;
        let Reply::OpenSession { id, ttl_ms } = reply else { return Err(wrong_reply(&reply)) };
        let (header, session) = (Some(header.into()), Some(id.into()));
        Ok(Response::new(v1::OpenSessionResponse { header, session, ttl_ms }))
    }

    type KeepAliveStream = BoxStream<'static, Result<v1::KeepAliveResponse, Status>>;

    async fn keep_alive(
        &self,
        request: Request<Streaming<v1::KeepAliveRequest>>,
    ) -> Result<Response<Self::KeepAliveStream>, Status> {
        let service = self.clone();
        let identity = request.extensions().get::<Identity>().cloned().unwrap_or_default();
        let requests = request.into_inner();
        let answers =
            requests.map(move |request| service.clone().answer(request, identity.clone()));
        Ok(Response::new(self.serve_stream(answers).boxed()))
    }

    async fn close(
        &self,
        request: Request<v1::CloseSessionRequest>,
    ) -> Result<Response<v1::CloseSessionResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let id = required_session(request.session, "session")?;
        let sender = Sender::new(request.context, &id, caller)?;
        let command = if request.holder_stopped {
            Command::CloseSession { id }
        } else {
            let mut view = self.coordinator.view();
            // This coordinator may not have applied the opening yet.
            if view.state.session(id).is_none() {
                view = self.writer.newest(&sender).await?;
            }
            close_or_evict(&view.state, id)
        };
        let (header, reply) = self.writer.commit(command, &sender).await?;
        let evicted = matches!(reply, Reply::Evict { .. });
        Ok(Response::new(v1::CloseSessionResponse { header: Some(header.into()), evicted }))
    }

    async fn list(
        &self,
        request: Request<v1::ListSessionsRequest>,
    ) -> Result<Response<v1::ListSessionsResponse>, Status> {
        lists::whole(&self.reader, request.get_ref().read, request).await
    }

    async fn list_locks(
        &self,
        request: Request<v1::ListLocksRequest>,
    ) -> Result<Response<v1::ListLocksResponse>, Status> {
        lists::whole(&self.reader, request.get_ref().read, request).await
    }
}

impl Sessions {
    /// Serves one request of a keep-alive stream.
    async fn answer(
        self,
        request: Result<v1::KeepAliveRequest, Status>,
        identity: Identity,
    ) -> Result<v1::KeepAliveResponse, Status> {
        let sessions: Vec<SessionId> = request?.sessions.into_iter().map(Into::into).collect();
        let count = sessions.len() as u64;
        if sessions.len() > SESSIONS_MAX {
            let most = SESSIONS_MAX as u64;
            let rejection = Rejection::limit("sessions", "sessions in a request", count, most);
            return Err(ErrorDetails::from(rejection).into());
        }

        let streams = u32::try_from(self.metrics.streams.get()).unwrap_or(0);
        let ttl_min_ms = self.coordinator.view().state.settings().session_ttl_ms_min;
        let ttl_min = Duration::from_millis(ttl_min_ms);
        if let Some(leaves_at) = self.gathering.join(Instant::now(), streams, ttl_min) {
            sleep_until(leaves_at).await;
        }

        let ended = self.renew(sessions, &identity).await?.into_iter().map(Into::into).collect();
        let header = header::of_view(self.coordinator.member_id(), &self.coordinator.view());
        Ok(v1::KeepAliveResponse { header: Some(header.into()), ended })
    }

    /// Renews a caller's sessions. Returns those that have ended or may no longer be renewed.
    pub async fn renew(
        &self,
        sessions: Vec<SessionId>,
        identity: &Identity,
    ) -> Result<Vec<SessionId>, Status> {
        let count = sessions.len() as u64;
        let (refused, sessions) =
            split_refused(identity, &self.coordinator.view().state, sessions)?;
        let ended = self.coordinator.keep_alive(sessions).await;
        let ended = ended.map_err(|unanswered| status::read(&unanswered))?;
        self.metrics.requests.inc();
        self.metrics.keep_alives.inc_by(count);
        Ok([ended, refused].concat())
    }

    /// Streams the responses in request order. Ends at the first error, at shutdown, or when
    /// contact with a quorum is lost.
    pub fn serve_stream<T, F, S>(
        &self,
        answers: S,
    ) -> impl Stream<Item = Result<T, Status>> + Send + use<T, F, S>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Status>> + Send + 'static,
        S: Stream<Item = F> + Send + 'static,
    {
        let (service, open) = (self.clone(), Open::new(&self.metrics.streams));
        let answers = answers.buffered(IN_FLIGHT_MAX);
        let state = Some((Box::pin(answers), self.coordinator.in_contact(), open));
        futures::stream::unfold(state, move |state| {
            let service = service.clone();
            async move {
                let (mut answers, mut contact, open) = state?;
                let answer = tokio::select! {
                    biased;
                    () = service.shutdown.cancelled() => Err(stopping()),
                    () = contact.wait_for(|there| !there).map(drop) => Err(service.out_of_contact()),
                    answer = answers.next() => answer?,
                };
                if answer.is_err() {
                    service.metrics.ended.inc();
                    return Some((answer, None));
                }
                Some((answer, Some((answers, contact, open))))
            }
        })
    }

    fn out_of_contact(&self) -> Status {
        let leader = self.coordinator.status().leader;
        let message = "contact with a quorum was lost".to_owned();
        status::read(&Unanswered::Unavailable { fate: Fate::NotApplied, leader, message })
    }
}

/// Splits the caller's sessions into those that must not be renewed and the rest. The leader checks
/// a session against the account that opened it; this covers sessions opened before roles
/// restricted the caller.
fn split_refused(
    identity: &Identity,
    state: &State,
    sessions: Vec<SessionId>,
) -> Result<(Vec<SessionId>, Vec<SessionId>), Status> {
    owns_sessions(identity, state, &sessions)?;
    let Some(account) = identity.limited_account(state)? else { return Ok((Vec::new(), sessions)) };
    Ok(sessions.into_iter().partition(|id| {
        let opened_by = state.session(*id).and_then(Session::attribution);
        opened_by.is_some_and(|it| !it.is_limited)
            && authorize_holdings(state, &account, *id).is_err()
    }))
}

fn stopping() -> Status {
    status::read(&Unanswered::Stopped { fate: Fate::NotApplied })
}

/// Counts a stream while it is open.
struct Open(IntGauge);

impl Open {
    fn new(streams: &IntGauge) -> Self {
        streams.inc();
        Self(streams.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.dec();
    }
}
