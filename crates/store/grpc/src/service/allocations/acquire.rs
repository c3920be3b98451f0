//! `PoolService.Acquire`: one stream opens a session, requests a lease, renews both and releases them.
//!
//! A broken stream is no proof that the holder has stopped. So the session is closed only on request, or if the holder was
//! never told of a grant. It learns its session only with the grant, so no other stream can continue it before that.

use std::time::Duration;

use futures::{StreamExt as _, stream::BoxStream};
use quorate_core::{
    AllocationId, AllocationState, Command, Key, KeyRange, Need, Reason, Rejection, Reply,
    Revision, SessionId,
    internal::{
        lease::{is_lease, status_of},
        watch::Topic,
    },
};
use quorate_platform::{log, task::inherit};
use quorate_proto::{ErrorDetails, convert::Header, v1};
use quorate_replica::{header, outcome::Freshness, watch::index::Interest};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::{Status, Streaming};

use super::pools::{Leases, WAITS_AGE_MAX};
use crate::{
    service::call::{
        caller::{Caller, owns_sessions},
        write::{Sender, wrong_reply},
    },
    watch::{Permit, Ticks},
};

const TTL_MS_DEFAULT: u64 = 10_000;
/// The timeout of each write and read, and of the first message.
const TIMEOUT: Duration = Duration::from_secs(10);

/// One stream.
struct Stream {
    service: Leases,
    caller: Caller,
    /// `None` once the holder has closed its side.
    requests: Option<Streaming<v1::AcquireRequest>>,
    ticks: Ticks,
    _permit: Permit,
    lease: Option<Lease>,
    /// A session whose holder knows of no grant.
    unused: Option<SessionId>,
    acknowledged: u64,
    /// The last response, without its header and the time that is left.
    last: v1::AcquireResponse,
    /// When the reason for waiting is first looked up.
    explain_at: Instant,
}

struct Lease {
    id: AllocationId,
    session: SessionId,
    _interest: Interest,
}

pub(crate) fn serve(
    service: Leases,
    caller: Caller,
    requests: Streaming<v1::AcquireRequest>,
) -> Result<BoxStream<'static, Result<v1::AcquireResponse, Status>>, Status> {
    let stream = Stream {
        _permit: service.watches.admit(&caller.identity)?,
        ticks: service.watches.ticks(),
        service,
        caller,
        requests: Some(requests),
        lease: None,
        unused: None,
        acknowledged: 0,
        last: v1::AcquireResponse::default(),
        explain_at: Instant::now(),
    };
    let next = async |mut stream: Stream| Ok(stream.next().await?.map(|it| (it, stream)));
    Ok(futures::stream::try_unfold(stream, next).boxed())
}

impl Stream {
    /// Returns the next response, or `None` after a release.
    async fn next(&mut self) -> Result<Option<v1::AcquireResponse>, Status> {
        loop {
            self.ticks.take()?;
            let Some(Lease { id, session, .. }) = &self.lease else {
                let first = self.first_message().await?;
                self.start(first).await?;
                continue;
            };
            let (id, session) = (id.clone(), *session);
            if let Some(response) = self.news(&id, session).await? {
                return Ok(Some(response));
            }
            tokio::select! {
                biased;
                request = receive(&mut self.requests) => match request.release {
                    true => return self.release(session).await.map(|()| None),
                    false => self.renew(session).await?,
                },
                () = self.ticks.changed() => {}
                () = sleep_until(self.explain_at), if Instant::now() < self.explain_at => {}
            }
        }
    }

    /// Fails with the cause if the message is refused, such as for its size.
    async fn first_message(&mut self) -> Result<v1::AcquireRequest, Status> {
        if let Some(requests) = &mut self.requests
            && let Ok(Some(first)) = timeout(TIMEOUT, requests.next()).await
        {
            return first;
        }
        Err(Status::invalid_argument("the first message is missing"))
    }

    async fn start(&mut self, first: v1::AcquireRequest) -> Result<(), Status> {
        let (session, id) = match first.session.map(SessionId::from) {
            Some(session) => {
                let view = self
                    .service
                    .sessions
                    .reader
                    .view_at(Freshness::Linearizable, &self.caller(), &[])
                    .await?;
                owns_sessions(&self.caller.identity, &view.state, &[session])?;
                let mut held = view
                    .state
                    .bound_to(session)
                    .into_iter()
                    .flatten()
                    .filter_map(Key::as_allocation);
                let id = held.find(|it| is_lease(&view.state, it)).ok_or_else(|| ended(session))?;
                self.renew(session).await?;
                (session, id)
            }
            None => self.request(first.clone()).await?,
        };
        let (range, at) =
            (KeyRange::Single(Key::allocation(&id)), Freshness::AtLeast(Revision(id.number)));
        let _interest = self.ticks.subscribe(Topic::of_range(range.clone()), 0);
        self.service.sessions.reader.view_at(at, &self.caller(), &[Need::read(range)]).await?;
        (self.lease, self.explain_at) =
            (Some(Lease { id, session, _interest }), Instant::now() + WAITS_AGE_MAX);
        Ok(())
    }

    async fn request(
        &mut self,
        first: v1::AcquireRequest,
    ) -> Result<(SessionId, AllocationId), Status> {
        let ttl_ms = if first.ttl_ms == 0 { TTL_MS_DEFAULT } else { first.ttl_ms };
        let open = self.service.sessions.writer.open_protected(ttl_ms, first.label);
        let reply = self.commit(open).await?.1;
        let Reply::OpenSession { id: session, .. } = reply else { return Err(wrong_reply(&reply)) };
        (self.unused, self.acknowledged) = (Some(session), 1);
        let command = self.service.lease_command(first.request, session)?;
        match self.commit(Command::Pool(command)).await?.1 {
            Reply::RequestAllocation { id } => Ok((session, id)),
            reply => Err(wrong_reply(&reply)),
        }
    }

    async fn renew(&mut self, session: SessionId) -> Result<(), Status> {
        let gone = self.service.sessions.renew(vec![session], &self.caller.identity).await?;
        self.acknowledged += 1;
        if gone.is_empty() { Ok(()) } else { Err(ended(session)) }
    }

    async fn release(&mut self, session: SessionId) -> Result<(), Status> {
        self.commit(Command::CloseSession { id: session }).await?;
        self.unused = None;
        Ok(())
    }

    /// Returns the state of the lease, if it differs from the last response.
    async fn news(
        &mut self,
        id: &AllocationId,
        session: SessionId,
    ) -> Result<Option<v1::AcquireResponse>, Status> {
        let coordinator = &self.service.context.coordinator;
        let view = coordinator.view();
        self.caller
            .identity
            .check(&view.state, &[Need::read(KeyRange::Single(Key::allocation(id)))])?;
        let ttl_ms = view.state.session(session).ok_or_else(|| ended(session))?.ttl_ms;
        let allocation = view
            .state
            .allocation(id)
            .ok_or_else(|| rejected(Reason::NotFound, format!("allocation {id} was withdrawn")))?;
        let mut response = v1::AcquireResponse::default();
        (response.allocation, response.state) = (id.to_string(), allocation.state.number());
        (response.acknowledged, response.ttl_ms) = (self.acknowledged, ttl_ms);
        if let Some(grant) = allocation.grant() {
            let status =
                status_of(&view.state, id).map(v1::AllocationStatus::from).unwrap_or_default();
            (response.epoch, response.session) = (Some(grant.epoch.into()), Some(session.into()));
            response.token = grant.epoch.token();
            (response.units, response.cause, self.unused) = (status.units, status.cause, None);
        } else if self.explain_at <= Instant::now() {
            // The holder keeps its place even if the planner is too busy to explain it.
            let waits = self
                .service
                .waits(&id.pool, Some(id), Instant::now() + WAITS_AGE_MAX)
                .await
                .unwrap_or_default();
            response.reason =
                waits.get(id).map_or_else(|| self.last.reason.clone(), |it| it.message.clone());
        }
        if std::mem::replace(&mut self.last, response.clone()) == response {
            return Ok(None);
        }
        if let AllocationState::Revoking { until_ms, .. } = allocation.state {
            response.grace_left_ms = until_ms.saturating_sub(self.service.now_ms());
        }
        response.header = Some(header::of_view(coordinator.member_id(), &view).into());
        Ok(Some(response))
    }

    fn commit(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<(Header, Reply), Status>> + use<> {
        let (writer, caller) = (self.service.sessions.writer.clone(), self.caller());
        async move { writer.commit(command, &Sender::new(None, &(), caller)?).await }
    }

    fn caller(&self) -> Caller {
        Caller { deadline: Instant::now() + TIMEOUT, ..self.caller.clone() }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let Some(id) = self.unused else { return };
        let (close, context) = (self.commit(Command::CloseSession { id }), &self.service.context);
        context.tasks.spawn(inherit(context.shutdown.clone().run_until_cancelled_owned(async move {
            if let Err(error) = close.await {
                log::debug!(session = %id, %error, "the session of a broken stream expires instead of closing");
            }
        })));
    }
}

/// Returns the next message. Once there are no more, it never returns: the stream goes on until the session ends.
async fn receive(requests: &mut Option<Streaming<v1::AcquireRequest>>) -> v1::AcquireRequest {
    if let Some(Ok(request)) =
        futures::future::OptionFuture::from(requests.as_mut().map(|it| it.next())).await.flatten()
    {
        return request;
    }
    *requests = None;
    std::future::pending().await
}

fn ended(session: SessionId) -> Status {
    rejected(
        Reason::SessionExpired,
        format!("session {session} has ended or was evicted, and its lease is lost"),
    )
}

fn rejected(reason: Reason, message: String) -> Status {
    ErrorDetails::from(Rejection::new(reason, message)).into()
}
