//! The log of slow requests, including those whose callers gave up. It shows keys, but never values.
//!
//! Invariant: at most one line per second is logged for each of four classes, so that neither the victims of a scan nor
//! many barely slow calls crowd out the line that explains them. Without a quorum, every call that needs one is slow, and
//! none is logged: the coordinator has logged the cause.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::{KeyRange, Kind};
use quorate_platform::log;
use tokio::{sync::watch, time::Instant};
use tonic::Code;

use super::audit::{Budget, TEXT_MAX};
use crate::{
    identity::Identity,
    metrics::CallerMetrics,
    rpc::trace::{Record, Stage, Trace},
};

/// The default of `log.slow_request_ms`.
const THRESHOLD_MS: u64 = 100;

/// The threshold and the rate limits.
#[derive(Debug)]
pub(crate) struct SlowLog {
    threshold: Duration,
    callers: CallerMetrics,
    in_contact: watch::Receiver<bool>,
    /// By whether the call is a scan, and whether it took ten times the threshold.
    budgets: [[Mutex<Budget>; 2]; 2],
}

/// A call in progress. On drop it is counted, and logged if it was slow.
pub(crate) struct Timed<'a> {
    log: &'a SlowLog,
    path: &'a str,
    pub(crate) began: Instant,
    pub(crate) trace: Trace,
    pub(crate) identity: Identity,
    /// `Cancelled` until it has a response.
    pub(crate) code: Code,
}

impl SlowLog {
    pub(crate) fn new(
        threshold_ms: Option<u64>,
        callers: CallerMetrics,
        in_contact: watch::Receiver<bool>,
    ) -> Self {
        let threshold = Duration::from_millis(threshold_ms.unwrap_or(THRESHOLD_MS));
        Self { threshold, callers, in_contact, budgets: Default::default() }
    }

    pub(crate) fn begin<'a>(
        &'a self,
        path: &'a str,
        stage: Stage,
        identity: Identity,
    ) -> Timed<'a> {
        let began = Instant::now();
        let trace = Trace::new(stage, began);
        Timed { log: self, path, began, trace, identity, code: Code::Cancelled }
    }
}

/// Whether a method waits for another client, as long as its caller wants.
pub(crate) fn is_blocking(path: &str) -> bool {
    matches!(path, "/v3lockpb.Lock/Lock" | "/v3electionpb.Election/Campaign")
}

impl Timed<'_> {
    /// Returns how long the call has taken, without the time that its caller has asked it to wait.
    pub(crate) fn took(&self) -> Duration {
        let mut waited = Duration::ZERO;
        self.trace.enter(Stage::Work);
        self.trace.with(|record| waited = record.spent[Stage::Wait as usize]);
        self.began.elapsed().saturating_sub(waited)
    }

    fn write(&self, record: &Record, took: Duration) {
        let has_waited_for_leader = [Stage::Quorum, Stage::Commit]
            .into_iter()
            .any(|stage| !record.spent[stage as usize].is_zero());
        if has_waited_for_leader && !*self.log.in_contact.borrow() {
            return;
        }

        let is_very_slow = took / 10 >= self.log.threshold;
        let budget = &self.log.budgets[usize::from(record.is_scan)][usize::from(is_very_slow)];
        let Some(left_out) = budget.lock().take_of(1, Instant::now().into_std()) else { return };
        let millis = |time: Duration| u64::try_from(time.as_millis()).ok().filter(|it| *it > 0);
        let [receive_ms, quorum_ms, queue_ms, commit_ms, memory_ms, work_ms, _] =
            record.spent.map(millis);
        log::warn!(
            call = self.path.get(..TEXT_MAX).unwrap_or(self.path),
            account = self.identity.account().map(display),
            from = self.identity.from().map(display),
            range = record.range.as_ref().map(describe),
            request_bytes = record.request_bytes,
            response_bytes = record.response_bytes,
            code = ?self.code,
            took_ms = millis(took),
            receive_ms, quorum_ms, queue_ms, commit_ms, memory_ms, work_ms, left_out,
            "slow request"
        );
    }
}

impl Drop for Timed<'_> {
    fn drop(&mut self) {
        let took = self.took();
        self.trace.with(|it| {
            self.log.callers.add(
                &self.identity,
                1,
                it.request_bytes + it.response_bytes.unwrap_or(0),
            )
        });
        if took >= self.log.threshold && !self.log.threshold.is_zero() && !is_blocking(self.path) {
            self.trace.with(|record| self.write(record, took));
        }
    }
}

fn describe(range: &KeyRange) -> String {
    let text = |key: &[u8]| String::from_utf8_lossy(&key[..key.len().min(TEXT_MAX)]).into_owned();
    let keys = match range {
        KeyRange::Single(key) => text(&key.bytes),
        KeyRange::Prefix(_, prefix) => text(prefix) + "*",
        KeyRange::Bounds { start, end, .. } => format!("{}..{}", text(start), text(end)),
    };
    if range.kind() == Kind::Entry { keys } else { format!("{} {keys}", range.kind()) }
}
