//! Lets a commit position wait for the next append, which carries it too.
//!
//! A client that writes in a loop would otherwise cost each follower two messages per write. The position waits only
//! while appends keep following commits closely, and only for a follower on which nobody waits for it. A follower shows
//! that somebody does by forwarding a write or asking for a read index.
//!
//! If a quorum was quickly complete without such a follower, its stream also pauses, and it then syncs several entries at
//! once. It pauses again only if the next quorum does without it too. The follower with the lowest id never pauses: it
//! campaigns first (`succession`), and needs the whole log to win.
//!
//! Invariant: a request is dropped only in favor of the next one, which has the same log position.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _, stream, stream::BoxStream};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use quorate_core::MemberId;
use quorate_storage::TypeConfig;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until, timeout},
};

/// How long a commit position waits.
const DELAY: Duration = Duration::from_millis(1);
/// How long the stream to a spare follower pauses. A write waits this long for it if another member stalls.
const PAUSE: Duration = Duration::from_millis(4);
/// A slower commit causes no pause: there is little to batch, and racing the followers gains more.
const QUICK_COMMIT_MAX: Duration = Duration::from_millis(2);
/// For how long after its last sign of interest a follower gets each commit position at once.
pub(super) const INTEREST: Duration = Duration::from_secs(2);

type Request = AppendEntriesRequest<TypeConfig>;

/// The followers on which somebody waits for commits.
#[derive(Debug, Default)]
pub(crate) struct Interested {
    last: Mutex<BTreeMap<MemberId, Instant>>,
    added: Notify,
    /// The follower of each open stream.
    streams: Mutex<Vec<MemberId>>,
}

impl Interested {
    /// Records a sign of interest.
    pub(super) fn note(&self, member: MemberId) {
        let mut last = self.last.lock();
        last.retain(|_, at| at.elapsed() < INTEREST);
        if last.insert(member, Instant::now()).is_none() {
            self.added.notify_waiters();
        }
    }

    async fn until_shown_by(&self, member: MemberId) {
        loop {
            let added = self.added.notified();
            if self.last.lock().get(&member).is_some_and(|at| at.elapsed() < INTEREST) {
                return;
            }
            added.await;
        }
    }
}

struct Delay<F> {
    /// Returns when the oldest unacknowledged entries were sent.
    unacknowledged: F,
    source: stream::Fuse<BoxStream<'static, Request>>,
    member: MemberId,
    interested: Arc<Interested>,
    /// When openraft offered the last request, if that had no entries.
    committed_at: Option<Instant>,
    /// Whether entries followed the commit before that in time.
    is_busy: bool,
}

/// Returns the requests to a member, without the commit positions that the next request makes needless.
pub(super) fn delay(
    source: impl Stream<Item = Request> + Send + 'static,
    member: MemberId,
    interested: Arc<Interested>,
    unacknowledged: impl Fn() -> Option<Instant> + Send,
) -> impl Stream<Item = Request> + Send {
    interested.streams.lock().push(member);
    let source = source.boxed().fuse();
    let delay =
        Delay { unacknowledged, source, member, interested, committed_at: None, is_busy: false };
    stream::unfold(delay, |mut delay| async { Some((delay.next().await?, delay)) })
}

impl<F> Drop for Delay<F> {
    fn drop(&mut self) {
        self.interested.streams.lock().extract_if(.., |it| *it == self.member).next();
    }
}

impl<F: Fn() -> Option<Instant>> Delay<F> {
    /// Whether this commit position shows that the quorum does not need this follower.
    fn is_spare(&self, commit: &Request) -> bool {
        commit.leader_commit == commit.prev_log_id
            && (self.unacknowledged)().is_some_and(|sent| sent.elapsed() < QUICK_COMMIT_MAX)
            && self.interested.streams.lock().iter().any(|other| *other < self.member)
    }

    async fn next(&mut self) -> Option<Request> {
        let mut request = self.source.next().await?;
        let mut now = Instant::now();
        if !request.entries.is_empty() {
            self.is_busy = self.committed_at.take().map_or(self.is_busy, |at| now - at < DELAY);
            return Some(request);
        }

        // Let entries accumulate for a follower that the quorum does not need.
        if self.is_busy && self.is_spare(&request) {
            _ = timeout(PAUSE, self.interested.until_shown_by(self.member)).await;
            now = Instant::now();
        }

        // Wait briefly for an append that carries this commit position too.
        while self.is_busy && request.entries.is_empty() {
            tokio::select! {
                biased;
                () = self.interested.until_shown_by(self.member) => break,
                Some(next) = self.source.next() => request = next,
                () = sleep_until(now + DELAY) => self.is_busy = false,
            }
        }

        self.committed_at = request.entries.is_empty().then_some(now);
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::{Entry, LogId, Vote};
    use tokio::time::sleep;

    use super::*;

    /// Offers an entry and its commit after each pause. Returns what is sent: `e` or `c`, and when.
    async fn sent(pauses_ms: &[u64], interested: Arc<Interested>) -> String {
        sent_while(pauses_ms, interested, None).await
    }

    /// The same, to a follower whose response has been outstanding for this long at each commit.
    async fn sent_while(
        pauses_ms: &[u64],
        interested: Arc<Interested>,
        behind_ms: Option<u64>,
    ) -> String {
        let unacknowledged = move || behind_ms.map(|it| Instant::now() - Duration::from_millis(it));
        let request = |entries| Request {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            leader_commit: None,
            entries,
        };
        let entry =
            Entry { log_id: LogId::new_term_index(1, 0), payload: openraft::EntryPayload::Blank };
        let (offer, source) = futures::channel::mpsc::unbounded();
        let began = Instant::now();
        let offering = async move {
            for pause_ms in pauses_ms {
                if *pause_ms > 0 {
                    sleep(Duration::from_millis(*pause_ms)).await;
                }
                offer.unbounded_send(request(vec![entry.clone()])).unwrap();
                offer.unbounded_send(request(Vec::new())).unwrap();
            }
        };
        let describe = |it: Request| {
            format!("{}{}", ["c", "e"][it.entries.len()], began.elapsed().as_millis())
        };
        let sending = delay(source, MemberId(2), interested, unacknowledged)
            .map(describe)
            .collect::<Vec<_>>();
        tokio::join!(offering, sending).1.join(" ")
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_stream_delays_commits_and_the_last_one_arrives() {
        assert_eq!(sent(&[0, 5, 5], Arc::default()).await, "e0 c0 e5 c5 e10 c10");
        assert_eq!(sent(&[0, 0, 0, 9], Arc::default()).await, "e0 c0 e0 e0 c1 e9 c9");
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_spare_follower_of_a_busy_and_quick_quorum_pauses() {
        let interested = Arc::<Interested>::default();
        let to = |pauses_ms, behind_ms| sent_while(pauses_ms, interested.clone(), behind_ms);
        let busy = &[0, 0, 0][..];
        let prompt = "e0 c0 e0 e0 c1";
        drop(delay(stream::empty(), MemberId(1), interested.clone(), || None));
        assert_eq!(to(busy, Some(0)).await, prompt, "it campaigns first");
        let _first = delay(stream::empty(), MemberId(1), interested.clone(), || None);
        assert_eq!(to(busy, Some(0)).await, "e0 c0 e0 e4 c9");
        assert_eq!(to(busy, None).await, prompt, "the quorum may need it");
        assert_eq!(to(busy, Some(2)).await, prompt, "commits are slow");
        assert_eq!(to(&[0, 5], Some(0)).await, "e0 c0 e5 c5");
        let reading = async {
            sleep(Duration::from_millis(2)).await;
            interested.note(MemberId(2));
        };
        assert_eq!(tokio::join!(to(busy, Some(0)), reading).0, "e0 c0 e0 c2 e2 c2");
    }

    #[tokio::test(start_paused = true)]
    async fn an_interested_follower_gets_each_commit_at_once() {
        let interested = Arc::<Interested>::default();
        interested.note(MemberId(2));
        assert_eq!(sent(&[0, 0], interested.clone()).await, "e0 c0 e0 c0");
        sleep(INTEREST).await;
        interested.note(MemberId(3));
        assert_eq!(sent(&[0, 0], interested).await, "e0 c0 e0 c1");
    }
}
