//! State that belongs to one OS process.
//!
//! A forked child has its parent's memory and none of its threads, so any inherited lock may be
//! held forever. The child therefore never uses or drops the parent's state, and creates its own.
//! Forks are detected by process id, which also covers servers that fork in C without running
//! Python's hooks.

use std::{cell::Cell, process, sync::OnceLock};

use pyo3::{
    PyResult,
    exceptions::{PyOSError, PyRuntimeError},
};

/// The id of the OS process that created an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Owner(u32);

/// A static with a separate value in each process. The first use must hold the GIL, which excludes
/// a concurrent fork.
pub(crate) struct PerProcess<T>(OnceLock<Box<(Owner, T, PerProcess<T>)>>);

/// Reseeds this thread's random generator after a fork. Call it before Rust code draws random
/// numbers on a Python thread. The forking thread inherits its parent's generator, so siblings
/// would generate equal message ids, and their messages would be treated as duplicates.
pub(crate) fn reseed_after_fork() -> PyResult<()> {
    thread_local!(static SEEDED_BY: Cell<Option<Owner>> = const { Cell::new(None) });
    let current = Some(Owner::current());
    if SEEDED_BY.get() != current {
        rand::rng().reseed().map_err(|error| PyOSError::new_err(error.to_string()))?;
        SEEDED_BY.set(current);
    }
    Ok(())
}

impl Owner {
    pub(crate) fn current() -> Self {
        Self(process::id())
    }

    pub(crate) fn is_current(self) -> bool {
        self == Self::current()
    }

    /// Fails in a forked child.
    pub(crate) fn check(self) -> PyResult<()> {
        if self.is_current() {
            return Ok(());
        }
        Err(PyRuntimeError::new_err(format!(
            "this quorate object belongs to process {}, from which this one was forked; create a new Client after the fork, \
             or start processes with the method \"spawn\"",
            self.0
        )))
    }
}

impl<T> PerProcess<T> {
    pub(crate) const fn new() -> Self {
        Self(OnceLock::new())
    }

    pub(crate) fn get_or_init(&self, make: impl Fn() -> T) -> &T {
        let (current, mut cell) = (Owner::current(), self);
        loop {
            let (owner, value, next) =
                &**cell.0.get_or_init(|| Box::new((current, make(), Self::new())));
            if *owner == current {
                return value;
            }
            cell = next;
        }
    }
}
