//! Catches SIGTERM for a program that serves shards outside its main thread, where Python cannot set a handler.

use std::thread;

use pyo3::prelude::*;
use signal_hook::{consts::SIGTERM, iterator::Signals, low_level::emulate_default_handler};

use crate::gate::gate;

/// Calls `handler` on a thread of its own for each SIGTERM, until the program sets another handler.
#[pyfunction]
pub(crate) fn catch_sigterm(handler: Py<PyAny>) -> PyResult<()> {
    let mut signals = Signals::new([SIGTERM])?;
    thread::Builder::new().name("quorate-sigterm".into()).spawn(move || {
        for _ in &mut signals {
            let handled = gate().enter(|py| handler.call0(py).map_err(|it| it.print(py)).is_ok());
            if handled != Some(true) {
                end_by_sigterm();
            }
        }
    })?;
    Ok(())
}

/// Ends the process as an unhandled SIGTERM does.
#[pyfunction]
pub(crate) fn end_by_sigterm() {
    // The first process of a container ignores that signal.
    if std::process::id() != 1 {
        drop(emulate_default_handler(SIGTERM));
    }
    signal_hook::low_level::exit(128 + SIGTERM);
}
