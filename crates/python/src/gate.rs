//! Coordinates native threads that run Python code with interpreter shutdown.
//!
//! The interpreter can finalize while such threads run, and a thread that attaches to it afterwards
//! crashes the program. So they attach only through this gate, and the exit hook
//! (`quorate/_ending.py`) first closes it and waits until all have left.

use std::{thread, time::Duration};

use parking_lot::{Condvar, Mutex};
use pyo3::prelude::*;
use tokio_util::sync::CancellationToken;

use crate::{client::seconds, fork::PerProcess};

/// Counts the native threads that run Python code, and admits none after shutdown begins.
#[derive(Default)]
pub(crate) struct Gate {
    /// The number of threads inside, and whether the gate is closed.
    inside: Mutex<(usize, bool)>,
    left: Condvar,
    /// Cancelled when the program exits.
    pub(crate) ending: CancellationToken,
}

/// A scope guard that runs its closure on drop, including during a panic.
struct Finally<F: Fn()>(F);

/// Returns this process's gate.
pub(crate) fn gate() -> &'static Gate {
    static GATE: PerProcess<Gate> = PerProcess::new();
    GATE.get_or_init(Gate::default)
}

impl Gate {
    /// Runs Python code. Returns `None` if the program is exiting.
    pub(crate) fn enter<R>(&self, work: impl FnOnce(Python<'_>) -> R) -> Option<R> {
        let _leave = self.admit().then(|| Finally(|| self.leave()))?;
        Some(Python::attach(work))
    }

    /// Runs Rust code that enters the gate repeatedly. Python sees one thread throughout, so
    /// `threading.local` keeps its values.
    pub(crate) fn as_one_thread(&self, work: impl FnOnce() + Send) {
        let outside = || {
            self.leave();
            let _return = Finally(|| {
                while !self.admit() {
                    // The interpreter is finalizing, and this thread must not touch it again.
                    thread::park();
                }
            });
            work();
        };
        self.enter(|py| py.detach(outside));
    }

    fn admit(&self) -> bool {
        let (count, is_closed) = &mut *self.inside.lock();
        *count += usize::from(!*is_closed);
        !*is_closed
    }

    fn leave(&self) {
        self.inside.lock().0 -= 1;
        self.left.notify_all();
    }
}

impl<F: Fn()> Drop for Finally<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// Closes the gate, stops all workers, and waits up to `within` seconds for all threads to leave.
/// Returns whether they have.
#[pyfunction]
pub(crate) fn close(py: Python<'_>, within: f64) -> PyResult<bool> {
    let (gate, within): (_, Duration) = (gate(), seconds(within)?);
    gate.ending.cancel();
    Ok(py.detach(|| {
        let mut inside = gate.inside.lock();
        inside.1 = true;
        gate.left.wait_while_for(&mut inside, |inside| inside.0 > 0, within);
        inside.0 == 0
    }))
}
