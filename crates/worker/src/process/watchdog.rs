//! Aborts this program if a process that has lost its lease cannot be stopped.
//!
//! A task can be cancelled only at an `await`. If it computes forever or blocks its thread, only
//! ending the program keeps it from running concurrently with the partition's next owner.

use std::{
    fmt, mem,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::flow::ProcessName;

/// How often the instances are checked.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// How long a single poll may continue after the lease is lost.
const STOP_WAIT: Duration = Duration::from_secs(1);

/// A handle to the watchdog thread. Clones share it; it ends with the last one.
#[derive(Debug, Clone)]
pub(crate) struct Watchdog(Arc<Mutex<Vec<Weak<Watched>>>>);

/// The watchdog's record of one instance.
pub(crate) struct Watched {
    name: ProcessName,
    may_act: Box<dyn Fn() -> bool + Send + Sync>,
    /// Incremented before and after each poll, so it is odd during one.
    polls: AtomicU64,
    late: Mutex<Option<LatePoll>>,
}

/// A poll that was seen running without a lease.
struct LatePoll {
    /// The instance's poll counter during this poll.
    number: u64,
    since: Instant,
    is_reported: bool,
}

impl fmt::Debug for Watched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watched").field("name", &self.name).finish_non_exhaustive()
    }
}

/// An instance occupies its thread until this is dropped.
struct PollGuard<'a>(&'a Watched);

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        self.0.polls.fetch_add(1, Ordering::AcqRel);
    }
}

impl Watched {
    /// Runs `instance`, and tracks each poll. A suspended future is harmless, since it can be
    /// cancelled.
    pub(crate) async fn over(&self, instance: impl Future<Output = ()>) {
        let mut instance = std::pin::pin!(instance);
        std::future::poll_fn(|context| {
            let _poll = self.begin();
            instance.as_mut().poll(context)
        })
        .await;
    }

    fn begin(&self) -> PollGuard<'_> {
        self.polls.fetch_add(1, Ordering::AcqRel);
        PollGuard(self)
    }

    /// Returns true, once per poll, when that poll has continued for too long without a lease.
    fn detect_stuck(&self) -> bool {
        let poll = self.polls.load(Ordering::Acquire);
        let mut late = self.late.lock();
        if poll.is_multiple_of(2) || (self.may_act)() {
            *late = None;
            return false;
        }
        match &mut *late {
            Some(late) if late.number == poll => {
                late.since.elapsed() >= STOP_WAIT && !mem::replace(&mut late.is_reported, true)
            }
            _ => {
                *late = Some(LatePoll { number: poll, since: Instant::now(), is_reported: false });
                false
            }
        }
    }
}

impl Watchdog {
    /// Starts the watchdog thread. It calls `on_stuck` once each time an instance gets stuck.
    pub(crate) fn start(on_stuck: impl Fn(&ProcessName) + Send + 'static) -> std::io::Result<Self> {
        let all: Arc<Mutex<Vec<Weak<Watched>>>> = Arc::default();
        let watched = Arc::downgrade(&all);
        thread::Builder::new().name("watchdog".into()).spawn(move || {
            while let Some(all) = watched.upgrade() {
                let mut stuck = Vec::new();
                all.lock().retain(|one| {
                    let one = one.upgrade();
                    stuck.extend(one.clone().filter(|one| one.detect_stuck()));
                    one.is_some()
                });
                stuck.into_iter().for_each(|one| on_stuck(&one.name));
                drop(all);
                thread::sleep(CHECK_EVERY);
            }
        })?;
        Ok(Self(all))
    }

    /// Starts a watchdog that logs each stuck instance and, if `aborts`, aborts the program.
    pub(crate) fn of_program(aborts: bool) -> std::io::Result<Self> {
        Self::start(move |ProcessName { network, process }| {
            tracing::error!(%network, %process, "a process may not act any more and does not stop");
            if aborts {
                std::process::abort();
            }
        })
    }

    /// Registers an instance. `may_act` returns whether its lease is still valid.
    pub(crate) fn watch(
        &self,
        name: ProcessName,
        may_act: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Arc<Watched> {
        let may_act = Box::new(may_act);
        let polls = AtomicU64::new(0);
        let watched = Arc::new(Watched { name, may_act, polls, late: Mutex::default() });
        self.0.lock().push(Arc::downgrade(&watched));
        watched
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{atomic::AtomicBool, mpsc};

    use quorate_core::Name;

    use super::*;

    fn name(process: &str) -> ProcessName {
        ProcessName { network: Name::new("net").unwrap(), process: Name::new(process).unwrap() }
    }

    #[test]
    fn every_stuck_instance_is_reported_once() {
        let (sender, reports) = mpsc::channel();
        let watchdog = Watchdog::start(move |name| sender.send(name.clone()).unwrap()).unwrap();
        let instances = ["first", "second"].map(|it| watchdog.watch(name(it), || false));
        let mut running = Vec::new();
        for instance in &instances {
            running.push(instance.begin());
            assert_eq!(reports.recv_timeout(Duration::from_secs(60)).unwrap(), instance.name);
        }
        assert!(reports.recv_timeout(CHECK_EVERY * 3).is_err(), "both are still stuck");
    }

    #[test]
    fn only_a_poll_that_outlasts_its_lease_is_reported() {
        let (sender, reports) = mpsc::channel();
        let watchdog = Watchdog::start(move |name| sender.send(name.clone()).unwrap()).unwrap();
        let allowed = Arc::new(AtomicBool::new(true));
        let may_act = allowed.clone();
        let idle = watchdog.watch(name("idle"), || false);
        let stuck = watchdog.watch(name("stuck"), move || may_act.load(Ordering::Relaxed));
        drop(idle.begin());
        let _poll = stuck.begin();
        assert!(reports.recv_timeout(STOP_WAIT + CHECK_EVERY * 3).is_err(), "it may act");
        allowed.store(false, Ordering::Relaxed);
        assert_eq!(reports.recv_timeout(Duration::from_secs(60)).unwrap(), name("stuck"));
    }
}
