//! etcd's `Lease` service: sessions addressed by lease id. Only the account that was granted a
//! lease may use it. An administrator of the members may also inspect and revoke it, since a TTL
//! can be centuries.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use quorate_core::{
    Area, KeyRange, Kind, Need, Origin, Right, SessionId, State,
    internal::etcd::{EtcdCommand, EtcdReply, lease_id, leases, session_of_lease},
};
use quorate_etcd_api::{
    Error,
    etcdserverpb::{self as pb, lease_server::Lease},
};
use quorate_grpc::{
    identity::Identity,
    rpc::{deadline, status},
    service::call::caller::{Caller, owns_sessions},
};
use quorate_proto::ErrorDetails;
use quorate_replica::outcome::Freshness;
use quorate_storage::View;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming, async_trait};

use super::{Etcd, Shared, routes::translate_end, unexpected_reply};

/// Maximum number of a stream's renewals that are served together. Go's client repeats each
/// unanswered one twice a second, so a stream that falls behind gets more load.
const RENEWALS_MAX: usize = 128;

impl Shared {
    pub(super) async fn grant(
        &self,
        request: pb::LeaseGrantRequest,
        caller: &Caller,
    ) -> Result<pb::LeaseGrantResponse, Status> {
        let command = EtcdCommand::Grant { id: request.id, ttl_seconds: request.ttl };
        let (header, EtcdReply::Grant { id, ttl_seconds }) = self.command(command, caller).await?
        else {
            return Err(unexpected_reply());
        };
        Ok(pb::LeaseGrantResponse {
            header: Some(header),
            id,
            ttl: ttl_seconds,
            error: String::new(),
        })
    }

    /// Looks up a lease's session in a linearizable view. Fails unless the caller owns or
    /// administers it.
    async fn find(
        &self,
        id: i64,
        caller: &Caller,
    ) -> Result<(Arc<View>, Option<SessionId>), Status> {
        let view = self.view(Freshness::Linearizable, caller, &[]).await?;
        let session = session_of_lease(&view.state, id);
        if !session.is_some_and(|it| administers(caller, &view.state, it)) {
            owns_sessions(&caller.identity, &view.state, session.as_slice())?;
        }
        Ok((view, session))
    }

    async fn renew(
        &self,
        ids: Vec<i64>,
        identity: Identity,
    ) -> Result<Vec<pb::LeaseKeepAliveResponse>, Status> {
        let deadline = Instant::now() + deadline::allowed(None, &self.context.config.limits);
        let caller = Caller {
            identity,
            deadline,
            share: Default::default(),
            trace: Default::default(),
            opening: None,
        };
        // The local view comes first, so that no renewal waits while this member applies a large
        // write. But it may lack a lease, or have an earlier one with its id.
        let mut ttls = self.renew_at(Freshness::Local, &ids, &caller).await?;
        let missing: Vec<_> = ids.iter().copied().filter(|id| !ttls.contains_key(id)).collect();
        if !missing.is_empty() {
            ttls.extend(self.renew_at(Freshness::Linearizable, &missing, &caller).await?);
        }
        let view = self.context.coordinator.view();
        let header = Some(self.header(view.state.revision().max(self.written()), view.term));
        let response = |id| pb::LeaseKeepAliveResponse {
            header,
            id,
            ttl: ttls.get(&id).copied().unwrap_or(0),
        };
        Ok(ids.into_iter().map(response).collect())
    }

    /// Renews the leases that a view has. Returns the TTLs of those that are alive, by id.
    async fn renew_at(
        &self,
        freshness: Freshness,
        ids: &[i64],
        caller: &Caller,
    ) -> Result<BTreeMap<i64, i64>, Status> {
        let view = self.view(freshness, caller, &[]).await?;
        let find = |id: &i64| {
            let session = session_of_lease(&view.state, *id)?;
            Some((session, (*id, seconds(view.state.session(session)?.ttl_ms).max(1))))
        };
        let mut found: Vec<_> = ids.iter().filter_map(find).collect();
        drop(view);
        if !found.is_empty() {
            let sessions = found.iter().map(|(session, _)| *session).collect();
            let ended = self.sessions.renew(sessions, &caller.identity).await?;
            found.retain(|(session, _)| !ended.contains(session));
        }
        Ok(found.into_iter().map(|(_, lease)| lease).collect())
    }
}

/// Returns whether the session is another account's lease and the caller is an administrator. Other
/// sessions are excluded, because their holders rely on the full TTL.
fn administers(caller: &Caller, state: &State, session: SessionId) -> bool {
    owns_sessions(&caller.identity, state, &[session]).is_err()
        && caller.identity.check(state, &[Need::of_area(Right::Admin, Area::Members)]).is_ok()
        && leases(state).any(|it| it == session)
}

fn seconds(ms: u64) -> i64 {
    (ms / 1_000).cast_signed()
}

#[async_trait]
impl Lease for Etcd {
    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        self.grant(request, &caller).await.map(Response::new)
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let (view, session) = self.find(request.id, &caller).await?;
        let id = session.ok_or(Error::LeaseNotFound)?;
        // An etcd client is never the holder of a protected session.
        let command = quorate_core::internal::close_or_evict(&view.state, id);
        if administers(&caller, &view.state, id) {
            // Propose as this coordinator: apply lets no account close another account's session.
            let by = caller.identity.account().map_or("an administrator", |it| it.as_str());
            let origin = Origin::new("", &format!("revoked by {by}"));
            let request = quorate_core::Request { origin, ..command.into() };
            let committed = self.context.coordinator.propose(request, caller.deadline).await;
            let committed = committed.map_err(|it| status::write(&it))?;
            committed.outcome.result.map_err(ErrorDetails::from)?;
            let header = self.acknowledge(committed.outcome.revision, committed.term);
            return Ok(Response::new(pb::LeaseRevokeResponse { header: Some(header) }));
        }
        drop(view);
        let (header, _) = self.commit(command, &caller).await?;
        Ok(Response::new(pb::LeaseRevokeResponse { header: Some(header) }))
    }

    type LeaseKeepAliveStream = BoxStream<'static, Result<pb::LeaseKeepAliveResponse, Status>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let ((requests, Caller { identity, .. }), etcd) = (self.reader.open(request), self.clone());
        let responses = requests.ready_chunks(RENEWALS_MAX).map(move |requests| {
            let (etcd, identity) = (etcd.clone(), identity.clone());
            async move {
                let ids: Result<_, Status> = requests.into_iter().map(|it| Ok(it?.id)).collect();
                let renewed = etcd.renew(ids?, identity.clone()).await;
                renewed.inspect_err(|it| {
                    etcd.audit.answered(&identity, "/etcdserverpb.Lease/LeaseKeepAlive", it)
                })
            }
        });
        let responses = self.sessions.serve_stream(responses).map_err(translate_end);
        Ok(Response::new(responses.map_ok(|it| stream::iter(it).map(Ok)).try_flatten().boxed()))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let (pb::LeaseTimeToLiveRequest { id, keys: with_keys }, caller) =
            self.reader.open(request);
        let build = || async {
            let (view, session) = self.find(id, &caller).await?;
            let ended = pb::LeaseTimeToLiveResponse {
                header: self.header_of(&view),
                id,
                ttl: -1,
                ..Default::default()
            };
            let Some((session, ttl_ms)) =
                session.and_then(|id| Some((id, view.state.session(id)?.ttl_ms)))
            else {
                return Ok(ended);
            };
            let bound = view.state.bound_to(session).filter(|_| with_keys).into_iter().flatten();
            let bound: Vec<_> = bound.filter(|key| key.kind == Kind::Entry).cloned().collect();
            let needs: Vec<_> =
                bound.iter().map(|key| Need::read(KeyRange::Single(key.clone()))).collect();
            caller.identity.check(&view.state, &needs)?;
            drop(view);
            let remaining = self.context.coordinator.store().time_to_live(session).await;
            let remaining = remaining.map_err(|it| status::read(&it))?.unwrap_or(Duration::MAX);
            // As in etcd, the remaining time is always less than the granted TTL.
            let remaining_ms =
                u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX).min(ttl_ms - 1);
            let (ttl, granted_ttl) = (seconds(remaining_ms), seconds(ttl_ms));
            let keys = bound.into_iter().map(|key| key.bytes).collect();
            Ok(pb::LeaseTimeToLiveResponse { ttl, granted_ttl, keys, ..ended })
        };
        caller.fit(build).await.map(Response::new)
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let (_, caller) = self.reader.open(request);
        let build = || async {
            let view = self.view(Freshness::Linearizable, &caller, &[]).await?;
            let (state, account) = (&view.state, caller.identity.limited_account(&view.state)?);
            let is_visible = |id: &SessionId| {
                account.is_none() || state.owns_session(account.as_ref(), *id).is_ok()
            };
            let leases = leases(state)
                .filter(is_visible)
                .map(|it| pb::LeaseStatus { id: lease_id(state, it) });
            Ok(pb::LeaseLeasesResponse { header: self.header_of(&view), leases: leases.collect() })
        };
        caller.fit(build).await.map(Response::new)
    }
}
