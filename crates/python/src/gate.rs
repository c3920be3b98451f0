//! Threads of the native part that run Python code, and the end of the program.
//!
//! The interpreter ends while they run, and whoever comes back to it then takes the whole program down. So they go in through
//! here, and the program's end (`quorate/_ending.py`) first closes this and waits until all have left.

use std::{thread, time::Duration};

use parking_lot::{Condvar, Mutex};
use pyo3::prelude::*;
use tokio_util::sync::CancellationToken;

use crate::{client::seconds, fork::PerProcess};

/// See the module.
#[derive(Default)]
pub(crate) struct Gate {
    /// How many are inside, and whether it is closed.
    inside: Mutex<(usize, bool)>,
    left: Condvar,
    /// Cancelled when the program ends.
    pub(crate) ending: CancellationToken,
}

/// Does something when it is dropped, also in a panic.
struct Finally<F: Fn()>(F);

/// The gate of this process.
pub(crate) fn gate() -> &'static Gate {
    static GATE: PerProcess<Gate> = PerProcess::new();
    GATE.get_or_init(Gate::default)
}

impl Gate {
    /// Runs Python code. None: the program ends.
    pub(crate) fn enter<R>(&self, work: impl FnOnce(Python<'_>) -> R) -> Option<R> {
        let _leave = self.admit().then(|| Finally(|| self.leave()))?;
        Some(Python::attach(work))
    }

    /// Runs Rust code that enters many times. Python sees one thread throughout, so `threading.local` keeps its values.
    pub(crate) fn as_one_thread(&self, work: impl FnOnce() + Send) {
        let outside = || {
            self.leave();
            let _return = Finally(|| {
                while !self.admit() {
                    // The interpreter is going, and this thread must not touch it again.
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

/// Lets nobody in any more, ends all workers, and waits until everybody has left. Gives whether they have.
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
