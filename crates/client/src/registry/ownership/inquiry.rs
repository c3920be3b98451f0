//! Asks the cluster about a worker's share, for as long as the lifecycle has a question.
//!
//! A worker that has its share and no failures asks nothing. One that only waits for its share asks ever less often, since
//! thousands may wait for minutes while large sets are placed. Its questions are also local reads, which cost the leader nothing.
//! Any state that has its registration gives a true answer, and a stale one only makes it ask again.

use std::{collections::BTreeMap, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_core::{Name, SessionId, internal::policy::Share};
use quorate_platform::log;
use quorate_proto::Reason;
use tokio::time::{Instant, sleep};

use super::{
    calls::get_share,
    is_in_doubt,
    lifecycle::{Answer, Question},
};
use crate::{call::log_limit::LogLimit, client::Client, error::Error, internal::when_some};

/// The pause before a question is repeated. It doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A question that is not urgent waits for the age of the registration divided by this, if that is longer.
const AGE_PER_PAUSE: u32 = 4;
const PATIENT_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The questions of one session.
pub(super) struct Inquiry {
    client: Client,
    worker: Name,
    session: SessionId,
    asking: Option<BoxFuture<'static, (Question, Result<Answer, Error>)>>,
    /// Whether the question in flight is urgent.
    is_urgent: bool,
    pauses: Pauses,
    log: LogLimit,
}

/// Chooses the pause before each question. Pure.
struct Pauses {
    registered_at: Instant,
    backoff: Duration,
}

impl Pauses {
    fn since(registered_at: Instant) -> Self {
        Self { registered_at, backoff: PAUSE_MIN }
    }

    fn next(&mut self, is_urgent: bool, now: Instant) -> Duration {
        let backoff = self.backoff;
        self.backoff = (2 * backoff).min(PAUSE_MAX);
        let patient = (now - self.registered_at) / AGE_PER_PAUSE;
        if is_urgent { backoff } else { patient.clamp(backoff, PATIENT_PAUSE_MAX) }
    }
}

impl Inquiry {
    pub(super) fn new(client: Client, worker: Name, session: SessionId) -> Self {
        Self {
            client,
            worker,
            session,
            asking: None,
            is_urgent: false,
            pauses: Pauses::since(Instant::now()),
            log: LogLimit::default(),
        }
    }

    /// Returns whether a new question could replace the one in flight, if there is one.
    pub(super) fn may_ask(&self) -> bool {
        self.asking.is_none() || !self.is_urgent
    }

    /// Asks after a pause. Only an urgent question replaces the one in flight.
    pub(super) fn ask(&mut self, question: Question) {
        if self.asking.is_some() && !question.is_urgent {
            return;
        }
        let call = get_share(&self.client, &self.worker, self.session, &question.kept);
        let call = if question.is_urgent { call } else { call.local() };
        let pause = self.pauses.next(question.is_urgent, Instant::now());
        self.is_urgent = question.is_urgent;

        let asking = async move {
            sleep(pause).await;
            let found = call.await;
            (question, found.map(|found| Answer { share: found.value.0, states: found.value.1 }))
        };
        self.asking = Some(asking.boxed());
    }

    /// Waits for the end of the question in flight. Returns `None` if it must be asked again. Cancel safe.
    pub(super) async fn answer(&mut self) -> Option<(Question, Answer)> {
        let (question, answer) = when_some(self.asking.as_mut()).await;
        self.asking = None;
        let error = match answer {
            Ok(answer) => return Some((question, answer)),
            Err(error) => error,
        };

        // The worker is not found if its session has ended, which the holder is about to learn.
        if is_in_doubt(&error) || error.reason() == Some(Reason::NotFound) {
            return None;
        }
        if self.log.is_due() {
            log::warn!(worker = %self.worker, %error, "cannot ask for the worker's share");
        }
        Some((question, Answer { share: Share::Unplanned, states: BTreeMap::new() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_wait_for_the_share_slows_the_questions_down() {
        let start = Instant::now();
        let (mut pauses, mut now, mut asked) = (Pauses::since(start), start, Vec::new());
        while now - start < Duration::from_secs(120) {
            let pause = pauses.next(false, now);
            assert!(now - start > Duration::from_secs(2) || pause <= PAUSE_MAX);
            asked.push(pause);
            now += pause;
        }

        assert_eq!((asked[0], asked[asked.len() - 1]), (PAUSE_MIN, PATIENT_PAUSE_MAX));
        assert!(asked.len() < 35, "{asked:?}");
        assert_eq!(pauses.next(true, now), PAUSE_MAX);
    }
}
