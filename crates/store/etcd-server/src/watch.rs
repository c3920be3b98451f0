//! `Watch`: a stream of many watches, each of which counts against `limits.watchers_max`.

use std::{mem, sync::Arc, time::Duration};

use futures::{FutureExt as _, StreamExt as _, stream::BoxStream};
use prost::Message as _;
use quorate_core::{Need, Revision, State, internal::watch::Candidates};
use quorate_etcd_api::{
    etcdserverpb::{
        self as pb, watch_create_request::FilterType, watch_request::RequestUnion,
        watch_server::Watch,
    },
    watch::{self, Effort, Step, Subscription, Watches},
};
use quorate_grpc::{
    identity::Identity,
    rpc::{deadline, framed, response_memory::Share},
    service::call::caller::Caller,
    watch::{Permit, Ticks},
};
use quorate_replica::{outcome::Freshness, watch::index::Interest};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tonic::{Request, Response, Status, Streaming, async_trait};

use super::{
    Etcd,
    routes::{translate, translate_end},
};

/// Interval of progress notifications for idle watches that requested them. Also bounds how late an
/// expired token is noticed.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

struct Stream {
    etcd: Etcd,
    identity: Identity,
    share: Share,
    /// `None` once the client has closed its side of the stream. The watches continue.
    requests: Option<Streaming<pb::WatchRequest>>,
    watches: Watches<Admitted>,
    ticks: Ticks,
    progress: Interval,
    /// The revision of roles and accounts against which the watches were last authorized.
    authorized_at: Revision,
}

/// What one watch holds of the hub.
struct Admitted {
    interest: Interest,
    _permit: Permit,
}

impl Subscription for Admitted {
    fn candidates(&self) -> Candidates {
        self.interest.candidates()
    }
}

#[async_trait]
impl Watch for Etcd {
    type WatchStream = BoxStream<'static, Result<pb::WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let requires_leader = request.metadata().get("hasleader").is_some_and(|it| it == "true");
        let (requests, caller) = self.reader.open(request);
        if requires_leader && !*self.context.coordinator.in_contact().borrow() {
            // Waits for an election, and fails with "no leader" if there is none.
            self.view(Freshness::Linearizable, &caller, &[]).await?;
        }
        let mut progress = interval_at(Instant::now() + PROGRESS_EVERY, PROGRESS_EVERY);
        progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let stream = Stream {
            etcd: self.clone(),
            identity: caller.identity,
            share: caller.share.clone(),
            requests: Some(requests),
            watches: Watches::default(),
            ticks: self.watches.ticks(),
            progress,
            authorized_at: Revision(0),
        };
        let responses = futures::stream::try_unfold(stream, |mut stream| async {
            Ok::<_, Status>(stream.next().await.map_err(translate_end)?.map(|it| (it, stream)))
        });
        Ok(framed::respond(responses, &caller.share))
    }
}

impl Stream {
    /// Returns the next response, or `None` once there is no watch and no further request can
    /// arrive.
    async fn next(&mut self) -> Result<Option<pb::WatchResponse>, Status> {
        loop {
            let (due, woken) = self.ticks.take()?;
            self.watches.wake(woken);
            if self.watches.takes_requests()
                && let Some(request) =
                    self.requests.as_mut().and_then(|it| it.next().now_or_never())
            {
                self.take(request).await?;
            }
            let (step, lacking) = self.step(due).await?;
            if let Some(bytes) = lacking {
                self.share.wait_for_next(bytes, &self.identity).await;
            }
            match step {
                Step::Send(response) => {
                    // Only the first fragment of a revision already has its memory reserved.
                    self.share.reserve_next(response.encoded_len(), &self.identity).await;
                    return Ok(Some(response));
                }
                Step::Again => tokio::task::yield_now().await,
                Step::Idle if self.requests.is_none() && self.watches.all().next().is_none() => {
                    return Ok(None);
                }
                Step::Idle => tokio::select! {
                    biased;
                    _ = self.progress.tick() => self.watches.notify_progress(&self.etcd.context.coordinator.view().state),
                    request = async { self.requests.as_mut()?.next().await }, if self.requests.is_some() => {
                        self.take(request).await?;
                    }
                    () = self.ticks.changed() => {}
                },
            }
        }
    }

    /// Advances the watches by one step. Also returns the size of events that must wait for memory.
    async fn step(&mut self, due: Revision) -> Result<(Step, Option<usize>), Status> {
        let view = self.etcd.context.coordinator.view();
        self.authorize(&view.state)?;
        let mut stepped = step(&mut self.watches, &view.state, due, Effort::Light, &self.share);
        if stepped.is_none() {
            let mut watches = mem::take(&mut self.watches);
            let (view, share) = (Arc::clone(&view), self.share.clone());
            let catch_up =
                move || (step(&mut watches, &view.state, due, Effort::Heavy, &share), watches);
            (stepped, self.watches) = self.etcd.watches.in_turn(&self.identity, catch_up).await?;
        }

        let (mut step, lacking) = stepped.expect("a heavy step may do any work");
        if let Step::Send(response) = &mut step {
            let revision = response.header.map_or(0, |it| it.revision);
            response.header =
                Some(pb::ResponseHeader { revision, ..self.etcd.header(due, view.term) });
            let metrics = &self.etcd.context.metrics.streams;
            metrics.messages.inc();
            metrics.changes.inc_by(response.events.len() as u64);
            metrics.bytes.inc_by(response.encoded_len() as u64);
            metrics.compacted.inc_by(u64::from(response.compact_revision > 0));
        }
        Ok((step, lacking))
    }

    /// Ends the stream if the caller is no longer authenticated, and cancels the watches it may no
    /// longer read.
    fn authorize(&mut self, state: &State) -> Result<(), Status> {
        self.identity.attribution(state)?;
        if mem::replace(&mut self.authorized_at, state.access_changed()) != state.access_changed() {
            let check = |(id, keys): (i64, &quorate_core::KeyRange)| {
                Some((id, self.identity.check(state, &[Need::read(keys.clone())]).err()?))
            };
            for (id, denied) in self.watches.all().filter_map(check).collect::<Vec<_>>() {
                self.watches.cancel(id, cancel_reason(denied), state);
            }
        }
        Ok(())
    }

    async fn take(
        &mut self,
        request: Option<Result<pb::WatchRequest, Status>>,
    ) -> Result<(), Status> {
        let Some(request) = request else {
            self.requests = None;
            return Ok(());
        };
        let (etcd, request) = (&self.etcd, request?.request_union);
        let deadline = Instant::now() + deadline::allowed(None, &etcd.context.config.limits);
        let caller = Caller {
            identity: self.identity.clone(),
            deadline,
            share: Share::default(),
            trace: Default::default(),
            opening: None,
        };
        let view = etcd.view(etcd.serializable(), &caller, &[]).await?;
        match request {
            Some(RequestUnion::CreateRequest(mut request)) => {
                // The list outlives the request's reservation, and is searched for every change.
                let known = [FilterType::Noput, FilterType::Nodelete].map(i32::from);
                request.filters =
                    known.into_iter().filter(|it| request.filters.contains(it)).collect();

                let needs = [Need::read(watch::keys(&request))];
                let (view, place) = match etcd.view(etcd.serializable(), &caller, &needs).await {
                    Ok(view) => (view, etcd.watches.admit(&caller.identity)),
                    Err(refused) => (view, Err(refused)),
                };
                // The watch was authorized in that view, so check it again if access has changed
                // since.
                self.authorized_at = self.authorized_at.min(view.state.access_changed());
                if let Err(refused) = &place {
                    etcd.audit.answered(&self.identity, "/etcdserverpb.Watch/Watch", refused);
                }
                let ticks = &self.ticks;
                let admitted = place.map_err(cancel_reason).map(|_permit| {
                    move |topic, id| Admitted { interest: ticks.subscribe(topic, id), _permit }
                });
                self.watches.create(request, admitted, &view.state);
            }
            Some(RequestUnion::CancelRequest(it)) => {
                self.watches.cancel(it.watch_id, String::new(), &view.state)
            }
            Some(RequestUnion::ProgressRequest(_)) => self.watches.request_progress(&view.state),
            None => {}
        }
        Ok(())
    }
}

/// Takes one step, unless it exceeds the effort. Also returns the size of events that must wait for memory.
fn step(
    watches: &mut Watches<Admitted>,
    state: &State,
    due: Revision,
    effort: Effort,
    share: &Share,
) -> Option<(Step, Option<usize>)> {
    let mut lacking = None;
    let step = watches.step_within(state, due, effort, |bytes| {
        lacking = (!share.try_reserve_next(bytes)).then_some(bytes);
        lacking.is_none()
    })?;
    Some((step, lacking))
}

/// Formats a status as Go does, because etcd's Go client compares the text.
fn cancel_reason(status: Status) -> String {
    let status = translate(status);
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}
