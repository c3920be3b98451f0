//! etcd's `Lock` and `Election` services. Contenders queue as keys `NAME/LEASE`, and the one with
//! the oldest key is the holder or leader.
//!
//! The keys are those of etcd's client-side recipes, so both kinds of contenders exclude each other.

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use prost::Message as _;
use quorate_core::{
    Key, KeyRange, Kind, Need, Revision, State,
    internal::etcd::{
        self, Compare, EtcdReply, KeyValue, Op, Operand, Relation, Selection, SortField, Txn,
    },
    internal::watch::Topic,
};
use quorate_etcd_api::{
    Error,
    etcdserverpb::{self as pb, request_op},
    response::{self, number},
    v3electionpb::{self as election, election_server::Election},
    v3lockpb::{self as lock, lock_server::Lock},
};
use quorate_grpc::{
    rpc::{deadline, framed},
    service::call::caller::Caller,
};
use quorate_platform::{log, task::inherit};
use quorate_replica::{outcome::Freshness, watch::index::Interest};
use tokio::time::Instant;
use tonic::{Request, Response, Status, async_trait};

use super::{Etcd, routes::translate_end};

/// TTL in seconds of the lease granted to a contender that brings none.
const DEFAULT_TTL: i64 = 60;
/// How many revisions an observer may lag. It bounds the scan for the next change of its election.
const LAG_MAX: u64 = 10_000;

/// A contender's key, and the revision that created it.
#[derive(Clone)]
struct Place {
    key: Bytes,
    created: i64,
}

/// Drop guard that deletes a contender's key if its call is cancelled.
struct CancelGuard(Option<(Etcd, Caller, Place)>);

fn queue(name: &[u8]) -> KeyRange {
    KeyRange::Prefix(Kind::Entry, [name, b"/"].concat().into())
}

fn put(key: &Bytes, value: Bytes, lease: i64) -> Op {
    Op::Put { key: key.clone(), value: Some(value), lease: Some(lease), return_previous: false }
}

impl Place {
    fn keys(&self) -> KeyRange {
        KeyRange::Single(Key::entry(self.key.clone()))
    }

    /// Builds a transaction that runs `op` only if this contender's key still exists.
    fn guard(&self, op: Op) -> Txn {
        let exists = Compare::new(self.keys(), Relation::Equal, Operand::Created(self.created));
        Txn::new(vec![exists], vec![op], vec![])
    }

    fn leave(&self) -> Txn {
        self.guard(Op::Delete { keys: self.keys(), return_previous: false })
    }

    fn is_in(&self, state: &State) -> bool {
        state
            .get(&Key::entry(self.key.clone()))
            .is_some_and(|it| number(it.created) == self.created)
    }
}

impl Drop for CancelGuard {
    fn drop(&mut self) {
        let Some((etcd, caller, place)) = self.0.take() else { return };
        let context = etcd.context.clone();
        context.tasks.spawn(inherit(async move {
            let deadline = Instant::now() + deadline::allowed(None, &etcd.context.config.limits);
            let caller = Caller { deadline, ..caller };
            if let Err(error) = etcd.run(place.leave(), Freshness::Local, &caller).await {
                log::warn!(
                    why = error.message(),
                    "a contender that has gone stays queued until its lease ends"
                );
            }
        }));
    }
}

/// Builds a read of the oldest contender, now or at a past revision.
fn first(queue: &KeyRange, revision: Option<Revision>) -> Txn {
    let mut selection = Selection::default();
    (selection.revision, selection.sort, selection.limit) = (revision, SortField::Created, 1);
    Txn::new(vec![], vec![Op::Range(queue.clone(), selection)], vec![])
}

fn is_compacted(state: &State, keys: &KeyRange, revision: Revision) -> bool {
    revision < etcd::oldest_start_in(state, keys).min(state.revision())
}

/// Returns the key-value pair found by the transaction's first read.
fn found(reply: EtcdReply) -> Option<KeyValue> {
    let EtcdReply::Txn { replies, .. } = reply else { return None };
    replies.into_iter().find_map(|it| match it {
        EtcdReply::Range { mut found, .. } => found.pop(),
        _ => None,
    })
}

impl Etcd {
    /// Enqueues a contender, unless its lease is already queued, and waits until it is first.
    /// Returns its key and lease.
    async fn contend(
        &self,
        election::CampaignRequest { name, mut lease, value }: election::CampaignRequest,
        caller: Caller,
    ) -> Result<(pb::ResponseHeader, Place, i64), Status> {
        self.check_write_size(name.len() + value.len(), &caller)?;
        let (queue, _permit) = (queue(&name), self.watches.admit(&caller.identity)?);
        let needs = [Need::read(queue.clone())];
        self.view(self.serializable(), &caller, &needs).await?;
        if lease == 0 {
            lease =
                self.grant(pb::LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 }, &caller).await?.id;
        }
        let sign = if lease < 0 { "-" } else { "" };
        let key = Bytes::from(
            [&name[..], format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat(),
        );
        let mut place = Place { key, created: 0 };
        let get = Op::Range(place.keys(), Selection::default());
        let txn = Txn::new(vec![], vec![put(&place.key, value, lease), get], vec![]);
        let (header, reply) = self.run(txn, Freshness::Local, &caller).await?;
        place.created = found(reply).map_or(header.revision, |it| number(it.created));
        let mut abandon = CancelGuard(Some((self.clone(), caller.clone(), place.clone())));
        let header = self
            .wait_until_first(&queue, &place, Revision(header.revision.cast_unsigned()), &caller)
            .await;
        // Keep the key after an error: the client may retry, here or on another member, without
        // losing its position.
        abandon.0 = None;
        Ok((header?, place, lease))
    }

    /// Follows only the contender's own key and its predecessor's, so a handoff wakes one waiter however long the queue is.
    async fn wait_until_first(
        &self,
        queue: &KeyRange,
        place: &Place,
        queued_at: Revision,
        caller: &Caller,
    ) -> Result<pb::ResponseHeader, Status> {
        let mut ticks = self.watches.ticks();
        let _own = ticks.subscribe(Topic::of_range(place.keys()), 0);
        let mut ahead = None::<(Place, Interest)>;
        loop {
            ticks.take()?;
            let view = self.context.coordinator.view();
            let state = &view.state;
            caller.identity.check(state, &[Need::read(queue.clone())])?;
            if state.revision() >= queued_at {
                if !place.is_in(state) {
                    return Err(Error::SessionExpired.into());
                }
                if !ahead.as_ref().is_some_and(|(ahead, _)| ahead.is_in(state)) {
                    let created = Revision(place.created.cast_unsigned());
                    let Some(found) = etcd::newest_before(state, queue, created) else {
                        return Ok(self.header(state.revision(), view.term));
                    };
                    let next = Place { key: found.key, created: number(found.created) };
                    let interest = ticks.subscribe(Topic::of_range(next.keys()), 0);
                    ahead = Some((next, interest));
                    // It may have left between this view and the subscription.
                    continue;
                }
            }
            drop(view);
            ticks.changed().await;
        }
    }

    /// Waits for the first revision from `next` on at which the leader's key or value differs from
    /// `last`.
    async fn next_leader(
        &self,
        queue: &KeyRange,
        (next, last): &mut (Revision, Option<KeyValue>),
        caller: &Caller,
    ) -> Result<election::LeaderResponse, Status> {
        let mut ticks = self.watches.ticks();
        let interest = ticks.subscribe(Topic::of_range(queue.clone()), 0);
        loop {
            ticks.take()?;
            *next = interest.candidates().first_from(*next);
            let view = self.context.coordinator.view();
            let state = &view.state;
            caller.identity.check(state, &[Need::read(queue.clone())])?;
            // After a compaction, or for a slow reader, skip to the current revision.
            let now = state.revision();
            let oldest = etcd::oldest_start_in(state, queue)
                .max(Revision(now.get().saturating_sub(LAG_MAX)));
            let changed = || {
                let mut events = state.history().from(*next);
                events
                    .find(|it| it.changes.iter().any(|it| queue.contains(&it.key)))
                    .map(|it| it.revision)
            };
            let at = if *next < oldest { Some(now) } else { changed() };
            drop(view);
            let Some(at) = at else {
                *next = now.next().max(*next);
                ticks.changed().await;
                continue;
            };
            let deadline = Instant::now() + deadline::allowed(None, &self.context.config.limits);
            let caller = Caller { deadline, ..caller.clone() };
            let (header, reply) =
                match self.run(first(queue, Some(at)), Freshness::Local, &caller).await {
                    Err(_) if is_compacted(&self.context.coordinator.view().state, queue, at) => {
                        continue;
                    }
                    read => read?,
                };
            *next = at.next().max(*next);
            if let Some(leader) = found(reply).filter(|it| Some(it) != last.as_ref()) {
                *last = Some(leader.clone());
                let header = Some(pb::ResponseHeader { revision: number(at), ..header });
                return Ok(election::LeaderResponse {
                    header,
                    kv: Some(response::key_value(leader)),
                });
            }
        }
    }
}

#[async_trait]
impl Lock for Etcd {
    async fn lock(
        &self,
        request: Request<lock::LockRequest>,
    ) -> Result<Response<lock::LockResponse>, Status> {
        let (lock::LockRequest { name, lease }, caller) = self.writer.open(request);
        let request = election::CampaignRequest { name, lease, value: Bytes::new() };
        let (header, place, _) = self.contend(request, caller).await?;
        Ok(Response::new(lock::LockResponse { header: Some(header), key: place.key }))
    }

    async fn unlock(
        &self,
        request: Request<lock::UnlockRequest>,
    ) -> Result<Response<lock::UnlockResponse>, Status> {
        let (lock::UnlockRequest { key }, caller) = self.writer.open(request);
        let delete = pb::DeleteRangeRequest { key, ..Default::default() };
        let header =
            match self.single(request_op::Request::RequestDeleteRange(delete), &caller).await? {
                pb::response_op::Response::ResponseDeleteRange(it) => it.header,
                _ => None,
            };
        Ok(Response::new(lock::UnlockResponse { header }))
    }
}

#[async_trait]
impl Election for Etcd {
    async fn campaign(
        &self,
        request: Request<election::CampaignRequest>,
    ) -> Result<Response<election::CampaignResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let name = request.name.clone();
        let (header, Place { key, created }, lease) = self.contend(request, caller).await?;
        let leader = Some(election::LeaderKey { name, key, rev: created, lease });
        Ok(Response::new(election::CampaignResponse { header: Some(header), leader }))
    }

    async fn proclaim(
        &self,
        request: Request<election::ProclaimRequest>,
    ) -> Result<Response<election::ProclaimResponse>, Status> {
        let (election::ProclaimRequest { leader, value }, caller) = self.writer.open(request);
        let election::LeaderKey { key, rev, lease, .. } = leader.ok_or(Error::MissingLeaderKey)?;
        self.check_write_size(key.len() + value.len(), &caller)?;
        let txn = Place { key: key.clone(), created: rev }.guard(put(&key, value, lease));
        // An absent key has create revision 0, and would pass the guard.
        match if rev > 0 { Some(self.run(txn, Freshness::Local, &caller).await?) } else { None } {
            Some((header, EtcdReply::Txn { succeeded: true, .. })) => {
                Ok(Response::new(election::ProclaimResponse { header: Some(header) }))
            }
            _ => Err(Error::ElectionNotLeader.into()),
        }
    }

    async fn leader(
        &self,
        request: Request<election::LeaderRequest>,
    ) -> Result<Response<election::LeaderResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let txn = || first(&queue(&request.name), None);
        let build = || async {
            let (header, reply) = self.run(txn(), Freshness::Linearizable, &caller).await?;
            let kv = Some(response::key_value(found(reply).ok_or(Error::ElectionNoLeader)?));
            Ok(election::LeaderResponse { header: Some(header), kv })
        };
        caller.fit(build).await.map(Response::new)
    }

    type ObserveStream = BoxStream<'static, Result<election::LeaderResponse, Status>>;

    async fn observe(
        &self,
        request: Request<election::LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let (request, caller) = self.reader.open(request);
        let (queue, permit) = (queue(&request.name), self.watches.admit(&caller.identity)?);
        let (header, reply) =
            self.run(first(&queue, None), Freshness::Linearizable, &caller).await?;
        let next = Revision(header.revision.cast_unsigned()).next();
        let (header, leader) = (Some(header), found(reply));
        let present = leader
            .clone()
            .map(|it| Ok(election::LeaderResponse { header, kv: Some(response::key_value(it)) }));
        let (share, identity) = (caller.share.clone(), caller.identity.clone());
        let observer = (self.clone(), queue, caller, (next, leader), permit);
        let later = futures::stream::try_unfold(observer, |mut it| async move {
            let response =
                it.0.next_leader(&it.1, &mut it.3, &it.2).await.map_err(translate_end)?;
            Ok(Some((response, it)))
        });
        let reserving = share.clone();
        let responses = futures::stream::iter(present).chain(later).and_then(move |response| {
            let (share, identity) = (reserving.clone(), identity.clone());
            async move {
                share.reserve_next(response.encoded_len(), &identity).await;
                Ok(response)
            }
        });
        Ok(framed::respond(responses, &share))
    }

    async fn resign(
        &self,
        request: Request<election::ResignRequest>,
    ) -> Result<Response<election::ResignResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let election::LeaderKey { key, rev, .. } = request.leader.ok_or(Error::MissingLeaderKey)?;
        let (header, _) =
            self.run(Place { key, created: rev }.leave(), Freshness::Local, &caller).await?;
        Ok(Response::new(election::ResignResponse { header: Some(header) }))
    }
}
