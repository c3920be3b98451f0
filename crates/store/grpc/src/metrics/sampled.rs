//! A value that may take long to measure, and so is measured on a thread of its own.

use std::{
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};

/// How long a scrape waits for the first measurement, and for later ones that were quick before.
const WAIT_MAX: Duration = Duration::from_millis(250);
const QUICK: Duration = Duration::from_millis(10);
/// After any other measurement, the next waits this many times as long as it took: 1% of a core.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(120);

/// The latest value. At most one measurement runs, so a hung one blocks one thread and delays one scrape.
#[derive(Default)]
pub(super) struct Sampled<T>(Arc<(Mutex<Sample<T>>, Condvar)>);

#[derive(Default)]
struct Sample<T> {
    value: T,
    is_running: bool,
    paused_until: Option<Instant>,
}

impl<T: Clone + Send + 'static> Sampled<T> {
    /// Starts `measure` if it is due, and returns the latest value.
    pub(super) fn get(&self, measure: impl FnOnce() -> T + Send + 'static) -> T {
        let (mut sample, shared, began) = (self.0.0.lock(), self.0.clone(), Instant::now());
        if !sample.is_running && sample.paused_until < Some(began) {
            let run = move || {
                let (value, took) = (measure(), began.elapsed());
                let paused_until =
                    (took > QUICK).then(|| began + PAUSE_MAX.min(took * PAUSE_FACTOR));
                *shared.0.lock() = Sample { value, is_running: false, paused_until };
                shared.1.notify_all();
            };
            sample.is_running =
                thread::Builder::new().name("quorate-sample".into()).spawn(run).is_ok();
            let wait = if sample.paused_until.is_some() { QUICK } else { WAIT_MAX };
            self.0.1.wait_while_for(&mut sample, |it| it.is_running, wait);
        }
        sample.value.clone()
    }
}
