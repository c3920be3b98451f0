//! The leader's side of one stream of appends: paces its requests and pairs each with its response.
//!
//! A fault ends the stream with an error, so that openraft decides again what to send:
//!
//! - the oldest request gets no response within its deadline, which counts from the last progress and grows
//!   with the request's size, and after a timeout;
//! - entries in flight are to be purged. openraft would postpone that for as long as the follower lags;
//! - the responses end while requests are in flight. After a normal end, openraft would resume the entries that it
//!   last chose for this stream, which may have been purged;
//! - a request is redundant: it has no entries, and the same log position and commit index as its
//!   predecessor. openraft repeats such requests forever when the entries to send are no longer in
//!   the log.
//!
//! Invariant: a follower sends one response for each request, in order.

use std::{collections::VecDeque, future::ready, sync::Arc, time::Duration};

use futures::{Stream, StreamExt, stream, stream::BoxStream};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use parking_lot::Mutex;
use quorate_core::{MemberId, Term};
use quorate_proto::v1;
use quorate_storage::TypeConfig;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    acknowledgements::{Acknowledgements, Latencies, Stamp},
    commit_delay::{self, Interested},
    deliveries::{Deliveries, overtaken},
    pace::{self, Pace},
    wire,
};
use crate::transport::{PeerError, PeerErrorKind, PeerStream};

type Request = AppendEntriesRequest<TypeConfig>;
type Response = Result<AppendResult<TypeConfig>, PeerError>;

/// State shared by the successive streams to one follower.
#[derive(Debug)]
pub(super) struct Follower {
    id: MemberId,
    acknowledgements: Arc<Acknowledgements>,
    interested: Arc<Interested>,
    deliveries: Arc<Deliveries>,
    /// The deadline of an empty request.
    idle_max: Duration,
    pace: Mutex<Pace>,
    pub(super) latencies: Arc<Latencies>,
}

/// Guards one stream. Dropping it ends the requests.
pub(super) struct AppendGuard(Arc<Shared>);

struct Shared {
    follower: Arc<Follower>,
    state: Mutex<State>,
    sent: Notify,
    acknowledged: Notify,
    closed: CancellationToken,
}

#[derive(Default)]
struct State {
    /// Oldest first.
    in_flight: VecDeque<Sent>,
    bytes_in_flight: usize,
    responded_at: Option<Instant>,
    /// Whether the request stream was ended because of a redundant request.
    idles: bool,
}

#[derive(Clone, Copy)]
struct Sent {
    term: Term,
    stamp: Stamp,
    bytes: usize,
    /// The index of its first entry.
    first: Option<u64>,
}

impl Follower {
    pub(super) fn new(
        id: MemberId,
        acknowledgements: Arc<Acknowledgements>,
        interested: Arc<Interested>,
        deliveries: Arc<Deliveries>,
        idle_max: Duration,
    ) -> Self {
        Self {
            id,
            latencies: acknowledgements.latencies(id),
            acknowledgements,
            interested,
            deliveries,
            idle_max,
            pace: Mutex::new(Pace::new(idle_max / 8)),
        }
    }

    /// Returns how long a request may take if none has timed out before.
    fn usual_deadline(&self, sent: Sent) -> Duration {
        self.idle_max + pace::transfer_max(sent.bytes)
    }
}

impl AppendGuard {
    pub(super) fn new(follower: Arc<Follower>) -> Self {
        Self(Arc::new(Shared {
            follower,
            state: Mutex::default(),
            sent: Notify::new(),
            acknowledged: Notify::new(),
            closed: CancellationToken::new(),
        }))
    }

    /// Returns the requests, split into batches sized for the link. The stream ends at the first
    /// redundant request.
    pub(super) fn requests(
        &self,
        source: impl Stream<Item = Request> + Send + 'static,
    ) -> BoxStream<'static, Request> {
        let (shared, mut before) = (self.0.clone(), None);
        let source = source.take_while(move |request| {
            let place = (request.prev_log_id, request.leader_commit);
            let idles = before.replace(place) == Some(place) && request.entries.is_empty();
            shared.state.lock().idles = idles;
            ready(!idles)
        });
        let (shared, follower) = (self.0.clone(), &self.0.follower);
        let unacknowledged = move || {
            shared.state.lock().in_flight.iter().find(|it| it.bytes > 0).map(|it| it.stamp.at)
        };
        let source =
            commit_delay::delay(source, follower.id, follower.interested.clone(), unacknowledged);
        let next = |(shared, mut source, rest): (Arc<Shared>, BoxStream<'static, _>, _)| async move {
            shared.window_open().await;
            let mut request = match rest {
                Some(rest) => rest,
                None => source.next().await?,
            };
            let rest = shared.follower.pace.lock().split(&mut request);
            shared.note_sent(&request);
            Some((request, (shared, source, rest)))
        };
        let requests = stream::unfold((self.0.clone(), source.boxed(), None), next);
        requests.take_until(self.0.closed.clone().cancelled_owned()).boxed()
    }

    /// Returns the responses. The stream ends with an error if a request got no response in time or
    /// was redundant.
    pub(super) fn responses(
        self,
        responses: PeerStream<v1::AppendResponse>,
    ) -> BoxStream<'static, Response> {
        let next = |state: Option<(Self, PeerStream<v1::AppendResponse>)>| async move {
            let (guard, mut responses) = state?;
            let response = match guard.0.next_in_time(&mut responses).await {
                Some(response) => response.and_then(|it| guard.0.pair(it)),
                None => Err(guard.0.end()?),
            };
            let state = response.is_ok().then_some((guard, responses));
            Some((response, state))
        };
        stream::unfold(Some((self, responses)), next).boxed()
    }
}

impl Drop for AppendGuard {
    fn drop(&mut self) {
        self.0.closed.cancel();
    }
}

impl Shared {
    async fn window_open(&self) {
        while self.state.lock().bytes_in_flight >= self.follower.pace.lock().window_bytes() {
            self.acknowledged.notified().await;
        }
    }

    fn note_sent(&self, request: &Request) {
        let (stamp, bytes) = (self.follower.acknowledgements.stamp(), pace::bytes(request));
        let term = Term(request.vote.leader_id.term);
        let first = request.entries.first().map(|entry| entry.log_id.index);
        let mut state = self.state.lock();
        state.in_flight.push_back(Sent { term, stamp, bytes, first });
        state.bytes_in_flight += bytes;
        self.sent.notify_one();
    }

    /// Pairs a response with the oldest request in flight.
    fn pair(&self, response: v1::AppendResponse) -> Response {
        let result = wire::append_response(response)?;
        let mut state = self.state.lock();
        let unasked = || PeerError::new(PeerErrorKind::Invalid, "a response without a request");
        let (sent, since) = state.oldest().ok_or_else(unasked)?;
        state.in_flight.pop_front();
        state.bytes_in_flight -= sent.bytes;
        state.responded_at = Some(Instant::now());
        drop(state);
        self.follower.pace.lock().observe(sent.bytes, since.elapsed());
        if sent.bytes > 0 {
            self.follower.latencies.append.observe(sent.stamp.at.elapsed());
            self.follower.deliveries.succeeded(self.follower.id);
            if since.elapsed() < self.follower.usual_deadline(sent) {
                self.follower.pace.lock().reset_deadline();
            }
        }
        self.acknowledged.notify_one();
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            self.follower.acknowledgements.record(sent.term, self.follower.id, sent.stamp);
        }
        Ok(result)
    }

    /// Waits for the next response or a timeout error. Returns `None` if the stream has ended.
    async fn next_in_time(
        &self,
        responses: &mut PeerStream<v1::AppendResponse>,
    ) -> Option<Result<v1::AppendResponse, PeerError>> {
        // No deadline is earlier, so a busy stream needs no wakeup for each request.
        let check_interval = self.follower.idle_max / 8;
        let mut check_at = Instant::now() + check_interval;
        loop {
            let first = self.state.lock().in_flight.iter().find_map(|sent| sent.first);
            if first.is_some_and(|first| self.follower.deliveries.is_purged(first)) {
                return Some(Err(overtaken(self.follower.id)));
            }
            if let Ok(response) = timeout_at(check_at, responses.next()).await {
                return response;
            }
            let Some((sent, since)) = self.state.lock().oldest() else {
                tokio::select! {
                    biased;
                    response = responses.next() => return response,
                    () = self.sent.notified() => continue,
                }
            };
            let limit = self.follower.pace.lock().deadline(self.follower.usual_deadline(sent));
            check_at = (since + limit).min(Instant::now() + check_interval);
            if since.elapsed() >= limit {
                self.follower.pace.lock().back_off();
                let message = format!("no response to an append for {limit:?}");
                return Some(Err(PeerError::new(PeerErrorKind::Timeout, message)));
            }
        }
    }

    /// Returns the error to report when the responses end, or `None` for a clean end.
    fn end(&self) -> Option<PeerError> {
        let state = self.state.lock();
        if state.idles {
            let message = "the entries to send are no longer in the log";
            return Some(PeerError::new(PeerErrorKind::Invalid, message));
        }
        // A broken connection ends with an error, so this was the follower's choice.
        let unanswered =
            "it ended the stream without a response: it is stopping, or short of disk space";
        state.oldest().map(|_| PeerError::new(PeerErrorKind::NotReady, unanswered))
    }
}

impl State {
    /// Returns the oldest request in flight, and the time at which it became the oldest.
    fn oldest(&self) -> Option<(Sent, Instant)> {
        let sent = *self.in_flight.front()?;
        Some((sent, self.responded_at.map_or(sent.stamp.at, |at| at.max(sent.stamp.at))))
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::pending,
        sync::atomic::{AtomicU64, Ordering},
    };

    use futures::future;
    use quorate_storage::{Entry, LogId};

    use super::*;

    const IDLE_MAX: Duration = Duration::from_secs(1);

    fn at(index: u64) -> Option<LogId> {
        Some(LogId::new_term_index(1, index))
    }

    fn request(prev: u64, commit: u64, entries: u64) -> AppendEntriesRequest<TypeConfig> {
        let entry =
            |index| Entry { log_id: at(index).unwrap(), payload: openraft::EntryPayload::Blank };
        AppendEntriesRequest {
            vote: quorate_storage::Vote::new_committed(1, 1),
            prev_log_id: at(prev),
            leader_commit: at(commit),
            entries: (prev + 1..=prev + entries).map(entry).collect(),
        }
    }

    fn appended(index: u64) -> Result<v1::AppendResponse, PeerError> {
        Ok(wire::to_append_response(Ok(at(index))))
    }

    fn guarded(
        source: impl Stream<Item = Request> + Send + 'static,
    ) -> (AppendGuard, BoxStream<'static, Request>) {
        let guard = AppendGuard::new(Arc::new(Follower::new(
            MemberId(2),
            Arc::default(),
            Arc::default(),
            Arc::default(),
            IDLE_MAX,
        )));
        let requests = guard.requests(source);
        (guard, requests)
    }

    /// What a stream of these requests passes on, and how it ends when all are answered.
    async fn guard(requests: Vec<AppendEntriesRequest<TypeConfig>>) -> (usize, bool) {
        // Like openraft's own stream, it does not end by itself.
        let requests = stream::iter(requests).chain(stream::once(pending()).boxed());
        let (guard, mut requests) = guarded(requests);
        let passed = Arc::new(AtomicU64::new(0));
        let counted = passed.clone();
        // A peer that answers each and ends when the requests do.
        let answers = stream::poll_fn(move |context| {
            requests.poll_next_unpin(context).map(|request| request.map(|_| appended(1)))
        });
        let answers = answers.inspect(move |_| _ = counted.fetch_add(1, Ordering::Relaxed));
        let answers = guard.responses(answers.boxed());
        let mut ends = Box::pin(answers.filter(|answer| ready(answer.is_err())));
        let ended = tokio::time::timeout(10 * IDLE_MAX, ends.next()).await;
        let failed = matches!(ended, Ok(Some(Err(_))));
        (usize::try_from(passed.load(Ordering::Relaxed)).unwrap(), failed)
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_says_nothing_new_is_ended() {
        let entries_gone = vec![request(7, 3, 0), request(7, 3, 0), request(7, 3, 0)];
        assert_eq!(guard(entries_gone).await, (1, true));
        let after_some =
            vec![request(5, 3, 2), request(7, 3, 0), request(7, 4, 0), request(7, 4, 0)];
        assert_eq!(guard(after_some).await, (3, true));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_says_something_goes_on() {
        let commits = vec![request(7, 3, 0), request(7, 4, 0), request(7, 5, 0)];
        assert_eq!(guard(commits).await, (3, false));
        let entries = vec![request(7, 3, 1), request(8, 3, 1), request(9, 3, 0), request(9, 9, 0)];
        assert_eq!(guard(entries).await, (4, false));
        let again = vec![request(7, 3, 2), request(7, 3, 2)];
        assert_eq!(guard(again).await, (2, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_without_an_answer_ends_the_stream() {
        let (guard, mut requests) = guarded(stream::iter([request(7, 3, 0)]));
        assert!(requests.next().await.is_some());
        let began = tokio::time::Instant::now();
        let mut answers = guard.responses(stream::pending().boxed());
        assert!(answers.next().await.is_some_and(|answer| answer.is_err()));
        assert_eq!(began.elapsed(), IDLE_MAX);
        assert!(answers.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn the_attempt_after_a_timeout_gets_more_time() {
        let follower = guarded(stream::pending()).0.0.follower.clone();
        for factor in [1, 2, 4, 8, 8] {
            let guard = AppendGuard::new(follower.clone());
            guard.requests(stream::iter([request(7, 3, 0)])).next().await.unwrap();
            let began = Instant::now();
            guard.responses(stream::pending().boxed()).next().await.unwrap().unwrap_err();
            assert_eq!(began.elapsed(), factor * IDLE_MAX);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_end_that_leaves_requests_unanswered_is_an_error() {
        let (guard, requests) = guarded(stream::iter([request(7, 3, 1), request(8, 3, 1)]));
        let taken = requests.count().await;
        let one = stream::iter([appended(8)]).boxed();
        let answers: Vec<_> = guard.responses(one).collect().await;
        let good: Vec<_> = answers.iter().map(Result::is_ok).collect();
        assert_eq!((taken, good), (2, vec![true, false]));
        // All are answered: nothing is wrong.
        let (guard, requests) = guarded(stream::iter([request(7, 3, 0)]));
        let taken = requests.count().await;
        let one = stream::iter([appended(7)]).boxed();
        let answers: Vec<_> = guard.responses(one).collect().await;
        assert!(taken == 1 && answers.len() == 1 && answers[0].is_ok());
    }

    /// Both requests end at the same log position, which is what misleads openraft.
    #[tokio::test(start_paused = true)]
    async fn a_delayed_response_acknowledges_only_its_own_request() {
        let (guard, mut requests) = guarded(stream::iter([request(7, 3, 1), request(8, 8, 0)]));
        let record = guard.0.follower.acknowledgements.clone();
        requests.next().await.unwrap();
        let read = record.stamp();
        requests.next().await.unwrap();
        let mut responses = guard.responses(stream::iter([appended(8), appended(8)]).boxed());
        for confirms_the_read in [false, true] {
            responses.next().await.unwrap().unwrap().unwrap();
            assert_eq!(record.of(MemberId(2)) > read, confirms_the_read);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_stream_takes_no_more_requests() {
        let (sender, source) = futures::channel::mpsc::unbounded();
        let (guard, mut requests) = guarded(source);
        assert!(futures::poll!(requests.next()).is_pending());
        drop(guard);
        sender.unbounded_send(request(7, 3, 1)).unwrap();
        assert!(requests.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn without_requests_there_is_nothing_to_wait_for() {
        let mut answers = guarded(stream::pending()).0.responses(stream::pending().boxed());
        let silence = future::select(answers.next(), Box::pin(tokio::time::sleep(100 * IDLE_MAX)));
        assert!(matches!(silence.await, future::Either::Right(_)));
    }
}
