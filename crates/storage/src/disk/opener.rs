//! Keeps sled's large buffers from piling up in a process that restarts its coordinator.
//!
//! Opening a database touches some 25 MiB. glibc keeps freed memory in the arena of the thread that
//! allocated it, so the process would grow by that much for each thread that ever opened one. Databases
//! are therefore opened on threads that stay, and those threads release the memory afterwards.
//!
//! Invariant: there are as many threads as opens have ever run concurrently, so no open waits for another.

use std::{io, sync::mpsc, thread};

use parking_lot::Mutex;
use quorate_platform::heap;

/// Each flush advances sled's epoch, and frees up to eight bags of its deferred garbage.
const FLUSHES: usize = 64;

/// The threads that have no work.
static IDLE: Mutex<Vec<Opener>> = Mutex::new(Vec::new());

struct Opener(mpsc::Sender<Box<dyn FnOnce() + Send>>);

/// Runs `open` on one of these threads, and waits for it.
pub(super) fn run<T: Send + 'static>(open: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let idle = IDLE.lock().pop();
    idle.map_or_else(Opener::spawn, Ok)?.run(open)
}

/// Returns the memory of closed databases to the system.
pub(super) fn release_memory() {
    let idle = std::mem::take(&mut *IDLE.lock());
    for opener in idle {
        let released = opener.run(|| {
            (0..FLUSHES).for_each(|_| sled::crossbeam_pin().flush());
            heap::trim_own_arena();
        });
        if let Err(error) = released {
            tracing::debug!(%error, "memory was not released");
        }
    }
    heap::trim();
}

impl Opener {
    fn spawn() -> io::Result<Self> {
        let (sender, work) = mpsc::channel::<Box<dyn FnOnce() + Send>>();
        let named = thread::Builder::new().name("quorate-open".into());
        named.spawn(move || work.into_iter().for_each(|work| work()))?;
        Ok(Self(sender))
    }

    /// It is idle again afterwards.
    fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        let (done, result) = mpsc::channel();
        let sent = self.0.send(Box::new(move || drop(done.send(work()))));
        let result = sent.ok().and_then(|()| result.recv().ok());
        let result =
            result.ok_or_else(|| io::Error::other("the thread that opens databases panicked"))?;
        IDLE.lock().push(self);
        Ok(result)
    }
}
