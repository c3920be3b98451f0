//! Lets a commit position wait for the next append, which carries it too.
//!
//! A client that writes in a loop would otherwise cost each follower two messages per write. The position waits only
//! while appends keep following commits closely, and only for a follower on which nobody waits for it. A follower shows
//! that somebody does by forwarding a write or asking for a read index.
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
    time::{Instant, sleep_until},
};

/// How long a commit position waits.
const DELAY: Duration = Duration::from_millis(1);
/// For how long after its last sign of interest a follower gets each commit position at once.
pub(super) const INTEREST: Duration = Duration::from_secs(2);

type Request = AppendEntriesRequest<TypeConfig>;

/// The followers on which somebody waits for commits.
#[derive(Debug, Default)]
pub(crate) struct Interested {
    last: Mutex<BTreeMap<MemberId, Instant>>,
    added: Notify,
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

struct Delay {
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
) -> impl Stream<Item = Request> + Send {
    let source = source.boxed().fuse();
    let delay = Delay { source, member, interested, committed_at: None, is_busy: false };
    stream::unfold(delay, |mut delay| async { Some((delay.next().await?, delay)) })
}

impl Delay {
    async fn next(&mut self) -> Option<Request> {
        let mut request = self.source.next().await?;
        let now = Instant::now();
        if !request.entries.is_empty() {
            self.is_busy = self.committed_at.take().map_or(self.is_busy, |at| now - at < DELAY);
            return Some(request);
        }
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
        let request = |entries| Request {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            leader_commit: None,
            entries,
        };
        let entry =
            Entry { log_id: LogId::new_term_index(1, 0), payload: openraft::EntryPayload::Blank };
        let ((offer, source), began) = (futures::channel::mpsc::unbounded(), Instant::now());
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
        let sending = delay(source, MemberId(2), interested).map(describe).collect::<Vec<_>>();
        tokio::join!(offering, sending).1.join(" ")
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_stream_delays_commits_and_the_last_one_arrives() {
        assert_eq!(sent(&[0, 5, 5], Arc::default()).await, "e0 c0 e5 c5 e10 c10");
        assert_eq!(sent(&[0, 0, 0, 9], Arc::default()).await, "e0 c0 e0 e0 c1 e9 c9");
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
