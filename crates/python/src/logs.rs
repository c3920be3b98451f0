//! Carries the log events of the Rust code to Python's `logging` (`quorate/_logs.py`).
//!
//! A logging thread only appends to a bounded queue and never needs the GIL, since it may hold a
//! lock that a Python thread waits for, or be sending a keep-alive. One thread delivers the queue
//! through the gate. Events beyond the bound are dropped and counted.

use std::{
    collections::VecDeque,
    fmt::{self, Write as _},
    io::{self, Write as _},
    sync::{
        Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use pyo3::prelude::*;
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::Field,
    span::{Attributes, Id, Record},
    subscriber::Interest,
};

use crate::{fork::PerProcess, gate};

const EVENTS_MAX: usize = 1_024;
/// How soon a changed level of a Python logger takes effect.
const LEVEL_EVERY: Duration = Duration::from_secs(1);
/// The target that logs just before aborting the program, too late for the queue to be delivered.
const WATCHDOG: &str = "quorate_worker::process::watchdog";
/// A target that traces the NATS protocol, credentials included. Never enabled.
const NATS_PROTOCOL: &str = "async_nats::connection";
const WARNING: u32 = 30;

/// The lowest enabled Python log levels, for Quorate's crates and for other libraries.
static OWN_LEVEL: AtomicU32 = AtomicU32::new(WARNING);
static LIBRARY_LEVEL: AtomicU32 = AtomicU32::new(WARNING);

/// Target, level, text, file, line, and seconds since 1970.
type Entry = (&'static str, u32, String, &'static str, u32, f64);

/// The event queue. Uses `std` locks, because `parking_lot` keeps waiting threads in a global table
/// that a fork inherits.
#[derive(Default)]
struct Queue {
    /// The queued events, and the number of dropped ones.
    entries: Mutex<(VecDeque<Entry>, u64)>,
    is_filled: Condvar,
}

struct Bridge;

/// Starts delivery in this process.
pub(crate) fn start() -> io::Result<()> {
    // A forked child inherits the subscriber, so this may fail.
    let _ = tracing::subscriber::set_global_default(Bridge);
    let (queue, gate) = (queue(), gate::gate());
    let deliver = |py: Python<'_>| {
        let delivered = py.import("quorate._logs").and_then(|it| it.call_method0("deliver"));
        if let Err(error) = delivered {
            error.write_unraisable(py, None);
            py.detach(|| thread::sleep(LEVEL_EVERY));
        }
    };
    let run = move || {
        loop {
            drop(
                queue.is_filled.wait_timeout_while(queue.lock(), LEVEL_EVERY, |it| it.0.is_empty()),
            );
            if gate.enter(deliver).is_none() {
                return;
            }
        }
    };
    thread::Builder::new().name("quorate-logs".into()).spawn(run).map(drop)
}

/// Sets the lowest levels that are queued.
#[pyfunction]
pub(crate) fn set_log_levels(own: u32, libraries: u32) {
    OWN_LEVEL.store(own, Ordering::Relaxed);
    LIBRARY_LEVEL.store(libraries, Ordering::Relaxed);
}

/// Takes the oldest event, and the number of those dropped since the last call.
#[pyfunction]
pub(crate) fn next_log() -> (Option<Entry>, u64) {
    let (entries, dropped) = &mut *queue().lock();
    (entries.pop_front(), std::mem::take(dropped))
}

fn queue() -> &'static Queue {
    static QUEUE: PerProcess<Queue> = PerProcess::new();
    QUEUE.get_or_init(Queue::default)
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, (VecDeque<Entry>, u64)> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, entry: Entry) {
        let (entries, dropped) = &mut *self.lock();
        if entries.len() < EVENTS_MAX {
            entries.push_back(entry);
            self.is_filled.notify_one();
        } else {
            *dropped += 1;
        }
    }
}

impl Subscriber for Bridge {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        let is_wanted = metadata.is_event() && metadata.target() != NATS_PROTOCOL;
        if is_wanted { Interest::sometimes() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_own = metadata.target().starts_with("quorate");
        let lowest = if is_own { &OWN_LEVEL } else { &LIBRARY_LEVEL };
        metadata.is_event() && level(metadata) >= lowest.load(Ordering::Relaxed)
    }

    fn event(&self, event: &Event<'_>) {
        let (metadata, mut text) = (event.metadata(), String::new());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            // Writing to a string cannot fail.
            let _ = if text.is_empty() && field.name() == "message" {
                write!(text, "{value:?}")
            } else {
                write!(text, " {field}={value:?}")
            };
        });
        if metadata.target() == WATCHDOG {
            // There is nowhere else to report it.
            let _ = writeln!(io::stderr(), "quorate: {text}");
        }
        let (file, line) = (metadata.file().unwrap_or(""), metadata.line().unwrap_or(0));
        let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        queue().push((metadata.target(), level(metadata), text, file, line, time));
    }

    // Spans are never enabled.
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Returns the event's level as a number of Python's `logging`.
fn level(metadata: &Metadata<'_>) -> u32 {
    match *metadata.level() {
        Level::ERROR => 40,
        Level::WARN => WARNING,
        Level::INFO => 20,
        Level::DEBUG => 10,
        Level::TRACE => 5,
    }
}
