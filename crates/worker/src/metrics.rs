//! A worker's Prometheus metrics, read from its flow on each scrape.
//!
//! Label cardinality is bounded: beyond [`SERIES_MAX`] processes or connections, the rest are
//! aggregated into one series.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use axum::{Router, http::header, routing::get};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    flow::{ConnectionStats, ProcessName, ProcessStats},
    process::{StateHandle, StateStats},
    shared_flow::SharedFlow,
};

/// How many processes, and how many connections, have labels of their own.
const SERIES_MAX: usize = 500;
/// The label value of the aggregated series.
const OTHERS: &str = "(others)";
/// The content type of Prometheus's text format.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The source of a worker's metrics. Clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct WorkerMetrics(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    began: Instant,
    current: Mutex<Current>,
}

#[derive(Debug, Default)]
struct Current {
    /// `None` until the worker has registered.
    flow: Option<SharedFlow>,
    /// Each process's busy time, in microseconds, and its keyed state.
    processes: BTreeMap<ProcessName, (Arc<AtomicU64>, Arc<StateHandle>)>,
}

impl Default for WorkerMetrics {
    fn default() -> Self {
        Self(Arc::new(Inner { began: Instant::now(), current: Mutex::default() }))
    }
}

impl WorkerMetrics {
    /// Switches to the flow of a new session, which has no processes yet.
    pub(crate) fn begin(&self, flow: &SharedFlow) {
        *self.0.current.lock() = Current { flow: Some(flow.clone()), processes: BTreeMap::new() };
        self.set_time();
    }

    pub(crate) fn add(&self, name: &ProcessName, busy_us: Arc<AtomicU64>, state: Arc<StateHandle>) {
        self.0.current.lock().processes.insert(name.clone(), (busy_us, state));
    }

    pub(crate) fn remove(&self, name: &ProcessName) {
        self.0.current.lock().processes.remove(name);
    }

    /// Updates the flow's clock.
    pub(crate) fn set_time(&self) {
        let now_ms = u64::try_from(self.0.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        if let Some(flow) = &self.0.current.lock().flow {
            flow.with(|flow| flow.set_time(now_ms));
        }
    }

    /// Serves `/metrics` until the handle is dropped.
    pub(crate) async fn serve(
        &self,
        address: SocketAddr,
    ) -> io::Result<(SocketAddr, AbortOnDropHandle<()>)> {
        let listener = TcpListener::from_std(quorate_platform::net::listen(address)?)?;
        let address = listener.local_addr()?;
        let metrics = self.clone();
        let show = async move || ([(header::CONTENT_TYPE, TEXT)], metrics.render());
        let routes = Router::new().route("/metrics", get(show));
        let server = tokio::spawn(async move {
            if let Err(error) = axum::serve(listener, routes).await {
                tracing::error!(%error, "metrics are shown no more");
            }
        });
        Ok((address, AbortOnDropHandle::new(server)))
    }

    fn render(&self) -> String {
        self.set_time();
        let current = self.0.current.lock();
        let Some(flow) = &current.flow else { return String::new() };
        let (processes, connections, bytes) = flow.with(|flow| {
            let processes: Vec<ProcessStats> = flow.process_stats().collect();
            (processes, flow.connection_stats(), flow.kept_bytes())
        });
        let mut text = Exposition::default();
        text.family("quorate_worker_unfinished_bytes", "gauge", "Size of all unfinished messages.");
        text.sample("", bytes);
        let busy_us = |name: &ProcessName| {
            current.processes.get(name).map_or(0, |(busy, _)| busy.load(Ordering::Relaxed))
        };
        let labels = |ProcessName { network, process }: &ProcessName| {
            format!("network=\"{network}\",process=\"{process}\"")
        };
        let labelled = |it: &ProcessStats| {
            (labels(&it.name), [it.handled, it.failed, busy_us(&it.name), it.waiting])
        };
        let others = format!("network=\"{OTHERS}\",process=\"{OTHERS}\"");
        let add = |sum: [u64; 4], one: [u64; 4]| std::array::from_fn(|at| sum[at] + one[at]);
        text.processes(&bounded(processes.iter().map(labelled), &others, add));
        let states = current.processes.iter();
        let states = states.filter_map(|(name, (_, state))| Some((labels(name), state.stats()?)));
        text.states(&bounded(states, &others, StateStats::merge));
        let others = format!("network=\"{OTHERS}\",from=\"{OTHERS}\",to=\"{OTHERS}\"");
        let labelled = connections.iter().map(|(name, stats)| {
            let (network, from, to) = (&name.network, name.from, name.to);
            (format!("network=\"{network}\",from=\"{from}\",to=\"{to}\""), *stats)
        });
        text.connections(&bounded(labelled, &others, |sum, one| ConnectionStats {
            unfinished: sum.unfinished + one.unfinished,
            messages_max: sum.messages_max.saturating_add(one.messages_max),
            oldest_ms: sum.oldest_ms.max(one.oldest_ms),
        }));
        text.0
    }
}

/// Keeps the first `SERIES_MAX` series, and aggregates the rest into one.
fn bounded<T>(
    all: impl Iterator<Item = (String, T)>,
    others: &str,
    add: impl Fn(T, T) -> T,
) -> Vec<(String, T)> {
    let mut all = all;
    let mut shown: Vec<_> = all.by_ref().take(SERIES_MAX).collect();
    let rest = all.map(|(_, one)| one).reduce(add);
    shown.extend(rest.map(|rest| (others.to_owned(), rest)));
    shown
}

/// A writer of Prometheus's text format. Names of networks and processes need no escaping.
#[derive(Default)]
struct Exposition(String, &'static str);

impl Exposition {
    fn family(&mut self, name: &'static str, kind: &str, help: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
        self.1 = name;
    }

    fn sample(&mut self, labels: &str, value: impl std::fmt::Display) {
        let name = self.1;
        let _ = match labels {
            "" => writeln!(self.0, "{name} {value}"),
            _ => writeln!(self.0, "{name}{{{labels}}} {value}"),
        };
    }

    fn processes(&mut self, all: &[(String, [u64; 4])]) {
        let help = "Messages that processes have handled, by result; of sources: handed in.";
        self.family("quorate_process_messages_total", "counter", help);
        for (labels, [handled, failed, ..]) in all {
            self.sample(&format!("{labels},result=\"done\""), handled);
            self.sample(&format!("{labels},result=\"failed\""), failed);
        }
        let help = "Time that instances of processes have worked.";
        self.family("quorate_process_busy_seconds_total", "counter", help);
        for (labels, [.., busy_us, _]) in all {
            self.sample(labels, seconds(*busy_us, 1_000_000));
        }
        let help = "Messages that wait for processes.";
        self.family("quorate_process_waiting_messages", "gauge", help);
        for (labels, [.., waiting]) in all {
            self.sample(labels, waiting);
        }
    }

    fn states(&mut self, all: &[(String, StateStats)]) {
        self.family("quorate_process_state_keys", "gauge", "Keys that have a saved value.");
        all.iter().for_each(|(labels, it)| self.sample(labels, it.keys));
        self.family("quorate_process_timers", "gauge", "Timers that are set and have not fired.");
        all.iter().for_each(|(labels, it)| self.sample(labels, it.timers));
        let help = "How long the earliest timer that is not queued yet has been due.";
        self.family("quorate_process_timer_lag_seconds", "gauge", help);
        all.iter().for_each(|(labels, it)| self.sample(labels, seconds(it.timer_lag_ms, 1_000)));
    }

    fn connections(&mut self, all: &[(String, ConnectionStats)]) {
        let help = "Messages that this worker has sent between partitions, or within one, and that are not finished.";
        self.family("quorate_connection_unfinished_messages", "gauge", help);
        for (labels, stats) in all {
            self.sample(labels, stats.unfinished);
        }
        let help = "How many messages may be unfinished on a connection.";
        self.family("quorate_connection_messages_max", "gauge", help);
        for (labels, stats) in all {
            self.sample(labels, stats.messages_max);
        }
        let help = "How long the oldest unfinished message of a connection has been on its way.";
        self.family("quorate_connection_oldest_seconds", "gauge", help);
        for (labels, stats) in all {
            self.sample(labels, seconds(stats.oldest_ms, 1_000));
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "metrics are floats")]
fn seconds(number: u64, per_second: u32) -> f64 {
    number as f64 / f64::from(per_second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_bounded() {
        let all = (0..SERIES_MAX + 3).map(|number| (number.to_string(), 1));
        let shown = bounded(all, OTHERS, |sum, one| sum + one);
        assert_eq!(shown.len(), SERIES_MAX + 1);
        assert_eq!(shown.last(), Some(&(OTHERS.to_owned(), 3)));
        assert_eq!(bounded([("a".to_owned(), 1)].into_iter(), OTHERS, |sum, _| sum).len(), 1);
    }
}
