//! Change streams that resume after lost connections and fail over between coordinators.
//!
//! ```text
//!   start --> connected --messages--> events, token --> the caller
//!               ^   |
//!               |   +-- lost, silent, out of contact: pause, another coordinator
//!               +------ resumes after the last token (mid-snapshot: Resync, and a new snapshot)
//! ```
//!
//! Invariants: no change is skipped or duplicated. At most one message is buffered here; the rest
//! waits on the connection, bounded by its flow-control window. Apart from one read that finds the start (`now`), nothing
//! runs outside calls of [`Watch::next`]. Its timers and calls in flight are kept in the [`Watch`], so a cancelled call
//! loses no progress.

mod cursor;
mod now;

use std::{
    collections::VecDeque,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{FutureExt as _, Stream};
use http::uri::PathAndQuery;
use quorate_core::{Filter, Kind, Level, Name, Revision, internal::watch::Selection};
use quorate_platform::log;
use quorate_proto::{
    ConvertError,
    convert::{Consistency, Header, ResumeToken, Start, WatchEvent, WatchSpec},
    decoded, level, v1,
};
use tokio::{
    sync::watch,
    time::{Instant, Sleep, sleep_until, timeout_at},
};
use tonic::{Code, Request, Response, Status, Streaming, client::Grpc};

use crate::{
    call::{
        authorized::AuthorizedChannel,
        connection::WatchSlot,
        endpoint_pool::{EndpointIndex, TriedEndpoints, delay},
        in_flight::InFlight,
        probe::Probe,
        watermark::Identity,
    },
    client::Client,
    error::{Effect, Error},
    streams::{
        silence::Silence,
        watch::{
            cursor::{Cursor, Step},
            now::Now,
        },
    },
};

/// The server's default progress interval.
const PROGRESS_INTERVAL_DEFAULT: Duration = Duration::from_secs(1);
/// A coordinator is abandoned when its progress notice is this late.
const LATENESS_MAX: Duration = Duration::from_secs(4);

/// How long a watch that never gives up reconnects before it logs the cause.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// Options for a watch. The default watches everything from now on.
#[derive(Debug, Clone, Default)]
pub struct WatchOptions {
    /// Where to start.
    pub start: Start,
    /// Which records to watch.
    pub filter: Filter,
    /// Whether changes include the previous record. If a revision would then exceed
    /// [`ClientConfig::message_bytes_max`](crate::ClientConfig::message_bytes_max), its previous
    /// records are omitted, and that is flagged.
    pub with_previous: bool,
    /// Whether [`WatchEvent::Resync`] and a new snapshot replace the error `COMPACTED`. Its cause is compacted
    /// history, or a change of the caller's roles that changes which records match.
    pub resync: bool,
    /// The interval between progress notices on an idle stream. Zero uses the server's default of
    /// one second.
    pub progress_interval: Duration,
    /// How long all coordinators may be unreachable before [`Watch::next`] fails. `None` retries
    /// forever.
    pub give_up_after: Option<Duration>,
}

impl Client {
    /// Watches committed changes. Connects when the first event is requested.
    ///
    /// With the default, [`Start::Now`], every write that any client begins after this call arrives, however late the
    /// watch is first read. If the history no longer has it by then, the watch fails with `COMPACTED` or resyncs.
    ///
    /// No change up to [`Client::seen_revision`] arrives, so none that this client has written or read. Other clients'
    /// earlier changes arrive only if the coordinator cannot prove that they were earlier. That concerns those that it
    /// applied at about the time of the call, and all of them if it was started after the call. To exclude these too,
    /// await a linearizable read before this call.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// use quorate_client::{Start, WatchEvent, WatchOptions};
    ///
    /// let mut watch = client.watch(WatchOptions { start: Start::Snapshot, ..Default::default() });
    /// loop {
    ///     match watch.next().await? {
    ///         WatchEvent::Changes { revision, changes, .. } => println!("{revision}: {changes:?}"),
    ///         WatchEvent::Snapshot { records, .. } => println!("{} records", records.len()),
    ///         WatchEvent::SnapshotEnd { revision } => println!("all there was at {revision}"),
    ///         WatchEvent::Progress { .. } => {}
    ///         WatchEvent::Resync { .. } => println!("forget what was seen"),
    ///     }
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn watch(&self, options: WatchOptions) -> Watch {
        if let Some(problem) = filter_problem(&options.filter) {
            log::warn!(filter = ?options.filter, problem, "a watch waits for changes that cannot come");
        }
        Watch::new(self.clone(), options)
    }
}

/// Like [`Client::watch`], but lets the coordinator leave out the changes of partitions, and of their statuses, that are not
/// of `network`. An older one sends them all the same.
#[must_use]
pub fn watch_partitions_of(client: &Client, options: WatchOptions, network: Option<Name>) -> Watch {
    let mut watch = client.watch(options);
    watch.partitions_of = network;
    watch
}

/// Describes what a filter asks for but can never match.
#[must_use]
pub fn filter_problem(filter: &Filter) -> Option<String> {
    let selection = Selection::new(filter.clone(), Level::NEWEST);
    if !Kind::ALL.iter().chain(&filter.kinds).any(|kind| selection.can_match(*kind)) {
        return Some("no record can match all conditions of the filter".to_owned());
    }
    let excluded = filter.kinds.iter().filter(|kind| !selection.can_match(**kind));
    let excluded: Vec<_> = excluded.map(|kind| kind.as_str()).collect();
    (!excluded.is_empty()).then(|| {
        format!("the filter's other conditions exclude these kinds: {}", excluded.join(", "))
    })
}

/// A change stream. See [`Client::watch`].
///
/// Call [`Watch::next`], or use it as a [`Stream`], which ends after a permanent error.
///
/// ```no_run
/// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
/// use futures::{StreamExt as _, TryStreamExt as _};
///
/// let events: Vec<_> = client.watch(Default::default()).take(3).try_collect().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Watch {
    client: Client,
    options: WatchOptions,
    cursor: Cursor,
    /// Set until [`Start::Now`] is resolved to a revision.
    now: Option<Box<Now>>,
    connecting: InFlight<Result<Connection, Error>>,
    connection: Option<Connection>,
    ready: VecDeque<Step>,
    delivered: Option<ResumeToken>,
    position: watch::Sender<Revision>,
    attempts: Attempts,
    ended: Option<Error>,
    /// The only endpoint to connect to.
    only: Option<EndpointIndex>,
    /// The only set or network whose partitions are of interest.
    partitions_of: Option<Name>,
    /// The header of the last message.
    header: Option<Header>,
    /// Wakes the reader of the [`Stream`], in place of the timers that end with each poll.
    alarm: Option<Pin<Box<Sleep>>>,
    /// Whether the [`Stream`] has yielded the permanent error.
    is_terminated: bool,
}

#[derive(Debug)]
struct Connection {
    slot: WatchSlot,
    opened_at: Instant,
    messages: Streaming<decoded::Response>,
    silence: Silence,
}

/// The reconnect state since the last message.
#[derive(Debug)]
struct Attempts {
    tried: TriedEndpoints,
    rounds: u32,
    retry_at: Option<Instant>,
    since: Instant,
}

impl Attempts {
    fn new() -> Self {
        Self { tried: TriedEndpoints::default(), rounds: 0, retry_at: None, since: Instant::now() }
    }
}

impl Watch {
    fn new(client: Client, options: WatchOptions) -> Self {
        Self {
            cursor: Cursor::new(options.start),
            now: (options.start == Start::Now).then(|| Box::new(Now::new(&client))),
            client,
            options,
            connecting: InFlight::none(),
            connection: None,
            ready: VecDeque::new(),
            delivered: None,
            position: watch::Sender::new(Revision(0)),
            attempts: Attempts::new(),
            ended: None,
            only: None,
            partitions_of: None,
            header: None,
            alarm: None,
            is_terminated: false,
        }
    }

    /// Restricts the watch to one endpoint, if there is one.
    pub(crate) fn only_on(self, only: Option<EndpointIndex>) -> Self {
        Self { only, ..self }
    }

    /// Returns the header of the message that had the last event.
    pub(crate) fn header(&self) -> Option<Header> {
        self.header
    }

    /// Waits for the next event. Cancel safe: no event is lost, and the next call continues a reconnect.
    ///
    /// # Errors
    /// Fails permanently if the stream is rejected, for example with reason `COMPACTED`,
    /// `FUTURE_REVISION`, `INVALID_FIELD` or `WRONG_CLUSTER`; every later call returns the same
    /// error. Fails with kind `Unavailable` if no coordinator responded for
    /// [`WatchOptions::give_up_after`]; the next call then retries.
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        loop {
            if let Some(Step { event, token }) = self.ready.pop_front() {
                self.advance_to(token);
                return Ok(event);
            }
            if let Some(error) = &self.ended {
                return Err(error.clone());
            }
            if let Err(error) = self.fill().boxed().await {
                self.failed(error)?;
            }
        }
    }

    /// Returns the resume token for the position after the last returned event. Pass it to
    /// [`Start::Resume`] to continue in a new watch. `None` during a snapshot and before the first
    /// event.
    #[must_use]
    pub fn token(&self) -> Option<ResumeToken> {
        self.delivered
    }

    /// Returns a handle with which other tasks can read or await the stream's progress.
    #[must_use]
    pub fn position(&self) -> Position {
        Position(self.position.subscribe())
    }

    /// Converts the watch into a stream of events that ends after the first error.
    pub fn into_stream(self) -> impl Stream<Item = Result<WatchEvent, Error>> + Send {
        futures::stream::unfold(Some(self), |watch| async {
            let mut watch = watch?;
            let next = watch.next().await;
            let rest = next.is_ok().then_some(watch);
            Some((next, rest))
        })
    }

    /// Receives and buffers one message, connecting first if necessary.
    async fn fill(&mut self) -> Result<(), Error> {
        debug_assert!(self.ready.is_empty(), "at most one message is buffered");

        if let Some(until) = self.attempts.retry_at.filter(|at| *at > Instant::now()) {
            sleep_until(until).await;
        }
        if let Some(now) = &mut self.now {
            self.cursor = Cursor::new(Start::Resume(now.find(&self.client).await?));
            self.now = None;
        }
        if self.connection.is_none() {
            self.connect().boxed().await?;
        }

        let silence = self.silence_max();
        let connection = self.connection.as_mut().expect("connected above");
        let message = match connection.silence.limit(silence, connection.messages.message()).await {
            None => return Err(Error::timed_out(Effect::None, silence)),
            Some(Err(status)) => return Err(Error::from_status(&status, Effect::None)),
            Some(Ok(None)) => {
                return Err(Error::deadline_exceeded("the coordinator ended the stream"));
            }
            Some(Ok(Some(message))) => message,
        };

        self.process(message)?;
        let connection = self.connection.as_ref().expect("connected above");
        self.client.channels().succeeded(connection.slot.connection());
        self.attempts = Attempts::new();
        Ok(())
    }

    async fn connect(&mut self) -> Result<(), Error> {
        let start = || {
            let pool = self.client.channels();
            let index = self.only.unwrap_or_else(|| pool.pick_again(&mut self.attempts.tried));
            let spec = WatchSpec {
                start: self.cursor.start(),
                filter: self.options.filter.clone(),
                with_previous: self.options.with_previous,
                resync: self.options.resync,
                progress_interval: self.options.progress_interval,
                message_bytes_max: self.client.config().message_bytes_max,
                partitions_of: self.partitions_of.clone(),
            };
            Connection::open(self.client.clone(), index, spec, self.only.is_none())
        };

        self.connection = Some(self.connecting.resume_or(start).await?);
        Ok(())
    }

    fn process(&mut self, message: decoded::Response) -> Result<(), Error> {
        let unreadable = |error: ConvertError| Error::unreadable(Effect::None, &error);
        let header = Header::of(message.header).map_err(unreadable)?;
        let wrong = |message| Error::wrong_cluster(Effect::None, message);
        self.client.watermark().observe(&header).map_err(wrong)?;

        let Header { cluster_id, restore_epoch, .. } = header;
        let events = message.events.into_iter().map(decoded::event);
        let events = events.collect::<Result<_, _>>().map_err(unreadable)?;
        let resume = message.resume.map(|token| Revision(token.revision));
        let identity = Identity { cluster_id, restore_epoch };
        let steps = self.cursor.process(identity, events, resume).map_err(unreadable)?;

        // A message without events can still advance the position.
        if steps.is_empty() && self.ready.is_empty() {
            self.advance_to(self.cursor.token());
        }
        self.ready.extend(steps);
        self.header = Some(header);
        Ok(())
    }

    /// Records that the caller has received everything up to `token`.
    fn advance_to(&mut self, token: Option<ResumeToken>) {
        self.delivered = token;
        if let Some(token) = token {
            // A notification costs as much as decoding an event, even if nobody is waiting.
            let is_awaited = self.position.receiver_count() > 0;
            self.position.send_if_modified(|position| {
                *position = token.revision;
                is_awaited
            });
        }
    }

    /// Schedules a reconnect after an error, or returns the error if it is permanent or
    /// `give_up_after` has passed.
    fn failed(&mut self, error: Error) -> Result<(), Error> {
        let pool = self.client.channels();
        // The stream's authentication token is no longer valid, but a new one may be available.
        let may_go_on = error.is_retryable()
            || self.connection.is_some() && error.code() == Code::Unauthenticated;
        let was_connected = self.connection.is_some();

        let error = match self.connection.take() {
            Some(Connection { slot, opened_at, .. }) => {
                let index = slot.connection().endpoint;
                self.cursor.lost();
                self.attempts.tried.add(index);
                if error.is_retryable() {
                    pool.failed(slot.connection(), opened_at, &error);
                }
                error.at(pool.endpoint(index))
            }
            None => error,
        };
        log::debug!(%error, start = ?self.cursor.start(), "change stream lost");

        if !may_go_on {
            self.ended = Some(error.clone());
            return Err(error);
        }

        let now = Instant::now();
        // The silence of one connection says nothing about the other coordinators, which may be behind the same address.
        let is_failover = was_connected && self.only.is_none() && self.attempts.rounds == 0;
        if is_failover {
            self.attempts.since = now;
        }
        let out_of_contact = now.duration_since(self.attempts.since);
        match self.options.give_up_after {
            Some(limit) if out_of_contact >= limit && !is_failover => {
                self.attempts.since = now;
                return Err(error);
            }
            None if out_of_contact >= WARN_AFTER
                && self.client.link().watch_log.lock().is_due() =>
            {
                log::warn!(%error, ?out_of_contact, "a watch cannot reconnect; retrying");
            }
            _ => {}
        }

        let has_tried_all = self.only.is_some() || self.attempts.tried.len() >= pool.len();
        let mut wait = Duration::ZERO;
        if has_tried_all {
            wait = delay(self.client.config().backoff, self.attempts.rounds);
            self.attempts.rounds += 1;
        }
        self.attempts.retry_at = Some(now + wait.max(error.retry_after().unwrap_or_default()));
        Ok(())
    }

    /// Returns how long to wait for a message, including progress notices, before failing over.
    fn silence_max(&self) -> Duration {
        let interval = match self.options.progress_interval {
            Duration::ZERO => PROGRESS_INTERVAL_DEFAULT,
            interval => interval,
        };
        interval.saturating_add(LATENESS_MAX)
    }
}

impl Stream for Watch {
    type Item = Result<WatchEvent, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let watch = self.get_mut();
        if watch.is_terminated {
            return Poll::Ready(None);
        }

        loop {
            let polled_at = Instant::now();
            let polled = pin!(watch.next()).poll(context);
            if let Poll::Ready(next) = polled {
                watch.is_terminated = next.is_err() && watch.ended.is_some();
                return Poll::Ready(Some(next));
            }

            // Calls in flight keep their timers. The pause and the limit on silence do not.
            let due = match &watch.connection {
                Some(connection) => connection.silence.deadline(watch.silence_max()),
                None => watch.attempts.retry_at.filter(|at| *at > polled_at),
            };
            let Some(due) = due else { return Poll::Pending };
            ready!(watch.alarm.insert(Box::pin(sleep_until(due))).as_mut().poll(context));
        }
    }
}

impl Connection {
    async fn open(
        client: Client,
        index: EndpointIndex,
        spec: WatchSpec,
        may_fail_over: bool,
    ) -> Result<Self, Error> {
        let pool = client.channels();
        let config = client.config();
        let message = v1::WatchRequest::from(spec);
        loop {
            let mut request = Request::new(message.clone());
            level::tell(request.metadata_mut());
            let slot = pool.watch_slot(index);
            let opened_at = Instant::now();

            let opened = open(slot.connection().channel.clone(), request, config.message_bytes_max);
            let deadline = opened_at + config.attempt_timeout;
            let probe = Probe { client: &client, read: Consistency::Linearizable, deadline };
            let opened = match may_fail_over {
                true => probe.await_response(slot.connection(), opened.boxed()).await,
                false => timeout_at(deadline, opened).await.ok(),
            };
            let error = match opened {
                // Its stream is needed for calls, or for the watches that are queued behind it.
                Some(Ok(_)) if pool.is_crowded(&slot) => continue,
                Some(Ok(response)) => {
                    let messages = response.into_inner();
                    return Ok(Self { slot, opened_at, messages, silence: Silence::default() });
                }
                Some(Err(status)) => Error::from_status(&status, Effect::None),
                None => Error::timed_out(Effect::None, opened_at.elapsed()),
            };

            if error.is_retryable() {
                pool.failed(slot.connection(), opened_at, &error);
            }
            return Err(error.at(pool.endpoint(index)));
        }
    }
}

/// Calls `WatchService.Watch`.
async fn open(
    channel: AuthorizedChannel,
    request: Request<v1::WatchRequest>,
    message_bytes_max: usize,
) -> Result<Response<Streaming<decoded::Response>>, Status> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(message_bytes_max);
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let path = PathAndQuery::from_static(decoded::PATH);
    grpc.server_streaming(request, path, decoded::Codec::default()).await
}

/// The progress of a watch: the revision up to which its caller has received every matching change.
#[derive(Debug, Clone)]
pub struct Position(watch::Receiver<Revision>);

impl Position {
    /// Returns the revision that the watch has reached.
    #[must_use]
    pub fn revision(&self) -> Revision {
        *self.0.borrow()
    }

    /// Waits until the watch has reached `revision`, such as that of the caller's own write.
    /// Another task must be calling [`Watch::next`] in the meantime. Idle streams advance through
    /// progress notices.
    ///
    /// # Errors
    /// Fails if the watch is dropped first.
    pub async fn wait_for(&mut self, revision: Revision) -> Result<Revision, Error> {
        let passed = self.0.wait_for(|position| *position >= revision).await;
        passed
            .map(|position| *position)
            .map_err(|_| Error::deadline_exceeded("the watch has ended"))
    }
}
