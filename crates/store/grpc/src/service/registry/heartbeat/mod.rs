//! `PartitionService.Heartbeat`: one unary call with which a worker owns the shards of a set.
//!
//! ```text
//! no cursor:  open a session ---------------------------------------------------------------------------> respond
//! cursor:     renew the session -> loads -> reports -> register, or leave -> peers -> wait for news ----> respond
//! ```
//!
//! The first call only opens a session, and its cursor names that. If its response is lost, an empty session expires. Every other
//! step is idempotent within a session, and impossible after it. So a request may be repeated or arrive late, and two processes
//! that have the same name never share a session. A coordinator keeps nothing between calls.
//!
//! Invariants:
//!
//! - A response lists shards only if this call has renewed the session.
//! - It is computed from a state that is at least as new as the cursor and the call's own writes. That is enough, since an ownership
//!   ends only with the owner's report or session.
//! - An idle call reads the worker's own shards once, and no others. Only a change that concerns the worker makes it read again.
//! - A release counts only if the partition has not changed since the worker's cursor, which apply checks.
//! - Labels, resources, loads and peers are compared with the state, and written only if they differ. A registered worker gets its
//!   shards even if such a write fails: the response says so, and the next call tries again.

mod cursor;
mod request;
mod shards;

use std::time::Duration;

use quorate_control::coordinator::Coordinator;
use quorate_core::{
    Command, Key, Reason, RegisterWorker, Rejection, Reply, SessionId, State,
    internal::{
        LABEL_BYTES_MAX,
        policy::{PolicyCommand, has_announced_stop},
        shard_set::{ShardSet, is_registered, knows_sets},
        status::{Abilities, REPORTS_MAX},
        watch::Topic,
    },
};
use quorate_proto::{ErrorDetails, convert::Header, v1};
use quorate_replica::{header, outcome::Freshness, watch::index::Interest};
use tokio::time::{Instant, sleep_until};
use tonic::{Request, Status};

use self::{cursor::Cursor, request::Heartbeat, shards::Owned};
use super::{load_reports::LoadReports, peers};
use crate::{
    rpc::{status::has_reason, trace::Stage},
    service::{
        call::write::{Sender, wrong_reply},
        sessions::Sessions,
    },
    watch::{Ticks, Watches},
};

/// An idle worker gets this many responses in one TTL. That leaves it the time to try two more coordinators.
const RESPONSES_PER_TTL: u64 = 5;
/// The share of the TTL for which a worker may act. The rest is for the drift of clocks, and for work in flight.
const VALID_PERCENT: u64 = 90;
/// Idle workers are renewed together at this interval, since each round of renewals costs a round trip to a quorum.
const RENEWAL_INTERVAL_MS: u64 = 100;

/// Serves heartbeats.
pub(crate) struct Heartbeats {
    sessions: Sessions,
    watches: Watches,
    loads: LoadReports,
    /// The origin of the intervals of renewals.
    started: Instant,
}

/// A call of a worker that has a session.
struct Call<'a> {
    service: &'a Heartbeats,
    request: &'a Heartbeat,
    sender: &'a Sender,
    cursor: Cursor,
    /// When it responds although nothing has changed.
    wait_until: Instant,
    /// When it gives up on writes that the worker's shards do not depend on.
    write_until: Instant,
    ticks: Ticks,
    interest: Interest,
    /// The worker's shards, as of `header`. No state is kept during a wait, since apply would then have to copy it.
    owned: Owned,
    header: Header,
    /// Why parts of the request have had no effect.
    skipped: Vec<String>,
}

/// How a worker's record compares with its set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Registration {
    /// The set can grant shards to the worker.
    Current,
    /// The worker has other labels or resources now. Or a coordinator of 0.6.0 has written the record, which keeps the set from
    /// being converted.
    Outdated,
    /// The worker is not registered for the set as it exists now.
    Missing,
}

impl Heartbeats {
    pub(crate) fn new(sessions: Sessions, watches: Watches, loads: LoadReports) -> Self {
        Self { sessions, watches, loads, started: Instant::now() }
    }

    pub(super) async fn serve(
        &self,
        request: Request<v1::HeartbeatRequest>,
    ) -> Result<v1::HeartbeatResponse, Status> {
        let (request, caller) = self.sessions.writer.open(request);
        let request = Heartbeat::parse(request)?;
        let sender = Sender::new(None, &(), caller)?;

        let own_cluster = self.coordinator().cluster_id();
        let Some(cursor) = request.cursor.filter(|cursor| cursor.cluster == own_cluster) else {
            if request.cursor.is_none() && !request.is_leaving {
                return self.open_session(&request, &sender).await;
            }
            let needs = request.needs();
            self.sessions.reader.view_at(Freshness::Local, &sender.caller, &needs).await?;
            return Ok(self.ended(&request));
        };

        match Call::new(self, &request, &sender, cursor).run().await {
            Err(status) if has_reason(&status, quorate_proto::Reason::SessionExpired) => {
                Ok(self.ended(&request))
            }
            outcome => outcome,
        }
    }

    /// Serves a worker's first call. Whatever would keep it from registering is refused here, so that its retries leave no sessions.
    async fn open_session(
        &self,
        request: &Heartbeat,
        sender: &Sender,
    ) -> Result<v1::HeartbeatResponse, Status> {
        let writer = &self.sessions.writer;
        let (view, _) = writer.basis(sender, &request.needs()).await?;
        let set = find_set(&view.state, request).map_err(ErrorDetails::from)?;
        let registration =
            set.registration(&request.address, &request.options, SessionId::default());
        registration
            .and_then(|worker| admitted(&view.state, worker, request))
            .map_err(ErrorDetails::from)?;
        drop(view);

        // A worker's name is ASCII, so any length is a boundary.
        let mut label = format!("worker {}", request.worker);
        label.truncate(LABEL_BYTES_MAX);
        let open = writer.open_protected(request.ttl_ms, label);
        let (header, reply) = writer.commit(open, sender).await?;
        let Reply::OpenSession { id, .. } = reply else { return Err(wrong_reply(&reply)) };
        Ok(self.respond(request, id, header, Owned::default()))
    }

    fn respond(
        &self,
        request: &Heartbeat,
        session: SessionId,
        header: Header,
        owned: Owned,
    ) -> v1::HeartbeatResponse {
        let cursor = Cursor {
            cluster: self.coordinator().cluster_id(),
            session,
            revision: header.revision,
            shards: owned.digest,
            sent_ms: self.coordinator().now_ms(),
        };
        v1::HeartbeatResponse {
            header: Some(header.into()),
            cursor: cursor.text(request.digest),
            valid_for_ms: request.ttl_ms.saturating_mul(VALID_PERCENT) / 100,
            shards: owned.shards,
            ..Default::default()
        }
    }

    /// Returns the response to a worker without a session. It lists no shards, and its empty cursor starts the next session.
    fn ended(&self, request: &Heartbeat) -> v1::HeartbeatResponse {
        v1::HeartbeatResponse {
            header: Some(self.header().into()),
            left: request.is_leaving,
            expired: !request.is_leaving,
            ..Default::default()
        }
    }

    /// Returns when the next idle workers are renewed.
    fn next_renewal(&self) -> Instant {
        let elapsed_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(0);
        self.started + Duration::from_millis(elapsed_ms.next_multiple_of(RENEWAL_INTERVAL_MS))
    }

    fn header(&self) -> Header {
        header::of_view(self.coordinator().member_id(), &self.coordinator().view())
    }

    fn coordinator(&self) -> &Coordinator {
        self.sessions.reader.coordinator()
    }
}

impl<'a> Call<'a> {
    fn new(
        service: &'a Heartbeats,
        request: &'a Heartbeat,
        sender: &'a Sender,
        cursor: Cursor,
    ) -> Self {
        // The wait counts from the last response. So a worker that has lost time on another coordinator is renewed immediately.
        let interval_ms = request.ttl_ms / RESPONSES_PER_TTL;
        let passed_ms = service.coordinator().now_ms().saturating_sub(cursor.sent_ms);
        let wait = Duration::from_millis(interval_ms.saturating_sub(passed_ms));
        let now = Instant::now();
        let wait_max = sender.caller.deadline.saturating_duration_since(now) * 2 / 3;

        // Subscribe before the first read, so that no change is missed.
        let ticks = service.watches.ticks();
        Self {
            service,
            request,
            sender,
            cursor,
            wait_until: now + wait.min(wait_max),
            write_until: now + Duration::from_millis(interval_ms).min(wait_max),
            interest: ticks.subscribe(Topic::of_worker(&request.worker), 0),
            ticks,
            owned: Owned::default(),
            header: service.header(),
            skipped: Vec::new(),
        }
    }

    /// Fails with `SESSION_EXPIRED` if the session has ended, also by the worker's leave.
    async fn run(mut self) -> Result<v1::HeartbeatResponse, Status> {
        self.refresh(Freshness::AtLeast(self.cursor.revision)).await?;
        // A worker that takes back its leave would own nothing for ever. So it finishes that, and starts a new session.
        let is_leaving = self.request.is_leaving || self.has_announced_stop();
        let is_idle = self.request.reports.is_empty()
            && !is_leaving
            && self.registration() == Registration::Current;
        if is_idle {
            self.wait_for_news(self.service.next_renewal().min(self.wait_until)).await?;
        }
        self.renew().await?;

        // A request that releases the last shards of a deleted set must get its response.
        let registration = self.registration();
        let must_register = self.owned.shards.is_empty() && registration == Registration::Missing;
        self.report_loads();
        self.report().await?;
        if is_leaving {
            self.leave().await?;
        } else if must_register {
            self.register().await?;
        } else if registration == Registration::Outdated {
            self.try_commit("labels and resources", self.register_command()).await?;
        }
        self.report_peers().await?;

        self.wait_for_news(self.wait_until).await?;
        let Self { service, request, cursor, header, owned, skipped, .. } = self;
        let mut response = service.respond(request, cursor.session, header, owned);
        response.skipped = skipped;
        Ok(response)
    }

    async fn renew(&self) -> Result<(), Status> {
        let identity = &self.sender.caller.identity;
        self.sender.caller.trace.enter(Stage::Quorum);
        let ended = self.service.sessions.renew(vec![self.cursor.session], identity).await?;
        self.sender.caller.trace.enter(Stage::Work);
        if ended.is_empty() { Ok(()) } else { Err(self.expired()) }
    }

    /// Buffers the loads, which are written in batches.
    fn report_loads(&mut self) {
        let Self { service, request, cursor, .. } = *self;
        let view = service.coordinator().view();
        let loads = shards::loads(&view.state, request, cursor.session);
        service.loads.report(cursor.session, view.state.revision(), loads.records);
        self.skipped.extend(loads.skipped);
    }

    async fn report_peers(&mut self) -> Result<(), Status> {
        let news =
            self.with_state(|state| peers::news(state, self.cursor.session, &self.request.peers));
        let news = news.map_err(ErrorDetails::from)?;
        self.skipped.extend(news.skipped);
        match news.command {
            Some(command) => self.try_commit("peers", Ok(command)).await,
            None => Ok(()),
        }
    }

    /// Applies the reports on shards.
    async fn report(&mut self) -> Result<(), Status> {
        let mut reports =
            self.with_state(|state| shards::reports(state, self.request, &self.cursor));
        reports.news.extend(self.owned.give_back_merged(&self.cursor));
        let mut written = None;
        for chunk in reports.news.chunks(REPORTS_MAX) {
            let report =
                Command::Policy(PolicyCommand::Report(self.cursor.session, chunk.to_vec()));
            written = Some(self.service.sessions.writer.commit(report, self.sender).await?.0);
        }
        if let Some(header) = written {
            self.refresh(Freshness::AtLeast(header.revision)).await?;
        }
        self.skipped.extend(reports.skipped);
        Ok(())
    }

    /// Registers the worker, or registers it again if its set was replaced by one with another count.
    async fn register(&mut self) -> Result<(), Status> {
        let session = self.cursor.session;
        self.refresh(Freshness::Linearizable).await?;

        // After a crash, the previous run holds the name until its session expires. Refusals stay out of the log.
        while let Some(holder) = self.other_holder() {
            if !self.wait_for_change(self.wait_until).await? {
                return Err(self.name_is_taken(holder));
            }
        }
        let registration = self.register_command()?;

        if self.request.reports_serving {
            let declare = PolicyCommand::Declare(session, Abilities::new(true, false));
            self.commit(Command::Policy(declare)).await?;
        }
        self.commit(registration).await
    }

    fn register_command(&self) -> Result<Command, Status> {
        let Heartbeat { address, options, .. } = self.request;
        let session = self.cursor.session;
        let command = self.with_state(|state| {
            let set = find_set(state, self.request)?;
            if let Some(served) = shards::served_set(state, self.request, session) {
                check_same_kind(&served, &set)?;
            }
            admitted(state, set.registration(address, options, session)?, self.request)
        });
        Ok(command.map_err(ErrorDetails::from)?)
    }

    /// Asks the worker to release its shards, and ends its session once it has none.
    async fn leave(&mut self) -> Result<(), Status> {
        let name = self.request.worker.clone();
        let session = self.cursor.session;
        if !self.owned.shards.is_empty() {
            if !self.has_announced_stop() {
                let stop = PolicyCommand::Stop { worker: name, session, warms_up: false };
                self.commit(Command::Policy(stop)).await?;
            }
            return Ok(());
        }

        // The worker has never seen a shard that is granted from now on, so it cannot be using that.
        if self.with_state(|state| shards::own_worker(state, self.request, session).is_some()) {
            match self.commit(Command::LeaveWorker { name, session: Some(session) }).await {
                // An earlier attempt has removed it.
                Err(status) if has_reason(&status, quorate_proto::Reason::NotFound) => {}
                outcome => outcome?,
            }
        }
        self.commit(Command::CloseSession { id: session }).await
    }

    /// Waits until the worker's shards differ from those of its last response.
    async fn wait_for_news(&mut self, until: Instant) -> Result<(), Status> {
        while self.owned.digest == self.cursor.shards && self.wait_for_change(until).await? {}
        Ok(())
    }

    /// Waits for a change that may concern the worker, and returns false if there is none in time. Fails if this coordinator
    /// stops or falls behind, so that the worker turns to another.
    async fn wait_for_change(&mut self, until: Instant) -> Result<bool, Status> {
        self.sender.caller.trace.enter(Stage::Wait);
        let has_changed = tokio::select! {
            biased;
            () = sleep_until(until) => false,
            () = self.ticks.changed() => true,
        };
        self.sender.caller.trace.enter(Stage::Work);

        if has_changed {
            self.refresh(Freshness::Local).await?;
        }
        Ok(has_changed)
    }

    async fn commit(&mut self, command: Command) -> Result<(), Status> {
        let (header, _) = self.service.sessions.writer.commit(command, self.sender).await?;
        self.refresh(Freshness::AtLeast(header.revision)).await
    }

    /// Commits a command whose failure must not cost the worker its response. `fields` names it among the skipped.
    async fn try_commit(
        &mut self,
        fields: &str,
        command: Result<Command, Status>,
    ) -> Result<(), Status> {
        let mut sender = self.sender.clone();
        sender.caller.deadline = self.write_until;
        let writer = &self.service.sessions.writer;
        let committed = async { writer.commit(command?, &sender).await }.await;
        match committed {
            Ok((header, _)) => self.refresh(Freshness::AtLeast(header.revision)).await,
            Err(status) => {
                self.skipped.push(format!("{fields} were not stored: {}", status.message()));
                Ok(())
            }
        }
    }

    /// Reads the worker's shards. Fails if its session has ended, or if it has lost a permission.
    async fn refresh(&mut self, freshness: Freshness) -> Result<(), Status> {
        self.ticks.take()?;
        let reader = &self.service.sessions.reader;
        let view = reader.view_at(freshness, &self.sender.caller, &self.request.needs()).await?;
        if !view.state.is_alive(self.cursor.session) {
            return Err(self.expired());
        }

        // The call's own writes wake it too, and so do changes of roles.
        let next_change = || self.interest.candidates().first_from(self.header.revision.next());
        if freshness == Freshness::Local && next_change() > view.state.revision() {
            return Ok(());
        }
        self.owned = shards::owned(&view.state, self.request, self.cursor.session);
        self.header = header::of_view(reader.coordinator().member_id(), &view);
        Ok(())
    }

    fn registration(&self) -> Registration {
        self.with_state(|state| {
            let own = shards::own_worker(state, self.request, self.cursor.session);
            match (find_set(state, self.request), own) {
                (Ok(set), Some(worker)) if set.is_served_by(worker) => {
                    if knows_sets(worker) && !self.has_changed(state, &set) {
                        Registration::Current
                    } else {
                        Registration::Outdated
                    }
                }
                _ => Registration::Missing,
            }
        })
    }

    /// Returns whether the request has other labels or resources than the worker's record.
    fn has_changed(&self, state: &State, set: &ShardSet) -> bool {
        let Heartbeat { worker, address, options, .. } = self.request;
        // A request that arrives late must not undo the change of a later one. If it is not late, the next call writes it.
        let record = state.get(&Key::worker(worker));
        if record.is_some_and(|record| record.modified > self.cursor.revision) {
            return false;
        }
        let wanted = set.registration(address, options, self.cursor.session);
        !wanted.is_ok_and(|wanted| is_registered(state, &wanted, &options.units))
    }

    fn has_announced_stop(&self) -> bool {
        self.with_state(|state| {
            let own = shards::own_worker(state, self.request, self.cursor.session);
            own.is_some_and(|worker| has_announced_stop(state, worker))
        })
    }

    /// Returns the session that holds the worker's name, if that is another.
    fn other_holder(&self) -> Option<SessionId> {
        let holder = self.with_state(|state| state.worker(&self.request.worker)?.session);
        holder.filter(|session| *session != self.cursor.session)
    }

    fn with_state<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.service.coordinator().view().state)
    }

    fn name_is_taken(&self, holder: SessionId) -> Status {
        let message = format!(
            "worker {} is registered by session {holder}. If that is an earlier run of this worker, keep sending heartbeats \
             until it expires. If it is another worker, use another name",
            self.request.worker
        );
        let details = ErrorDetails::new(quorate_proto::Reason::AlreadyExists, message);
        details.with_field("name", "must be unique among the running workers of the set").into()
    }

    fn expired(&self) -> Status {
        let message = format!("session {} has ended", self.cursor.session);
        ErrorDetails::new(quorate_proto::Reason::SessionExpired, message).into()
    }
}

/// Returns the worker's set, if the worker can serve it.
fn find_set(state: &State, request: &Heartbeat) -> Result<ShardSet, Rejection> {
    let name = &request.set;
    let set = ShardSet::find(state, name).map_err(|mut rejection| {
        if rejection.reason == Reason::NotFound {
            rejection.message +=
                &format!("; `quorate shards create {name} COUNT` or `--named` creates it");
        }
        Rejection { field: "set".into(), ..rejection }
    })?;
    if set.is_resized && !request.options.is_resizable {
        let message = format!("shard set {name} was resized, so its workers must be `resizable`");
        let rejection = Rejection::new(Reason::PreconditionFailed, message);
        return Err(Rejection { field: "resizable".into(), ..rejection });
    }
    Ok(set)
}

/// Returns the command that registers a worker. One that the feature level forbids is refused here, and stays out of the log.
fn admitted(
    state: &State,
    worker: RegisterWorker,
    request: &Heartbeat,
) -> Result<Command, Rejection> {
    let command = worker.with_units(request.options.units.clone());
    state.admits(&command)?;
    Ok(command)
}

/// Refuses a set that has replaced one of the other kind. A program for hashed shards would take every named one for shard 0.
fn check_same_kind(served: &ShardSet, set: &ShardSet) -> Result<(), Rejection> {
    if served.is_named == set.is_named {
        return Ok(());
    }
    let kind = if set.is_named { "named" } else { "hashed" };
    let message = format!(
        "shard set {} was deleted, and created again as a {kind} set; if this worker can serve that, restart it",
        set.name
    );
    Err(Rejection { field: "set".into(), ..Rejection::new(Reason::PreconditionFailed, message) })
}
