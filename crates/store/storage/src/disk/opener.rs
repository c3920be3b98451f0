//! Keeps sled's large buffers from piling up in a process that restarts its coordinator.
//!
//! Opening a database touches some 25 MiB. glibc keeps freed memory in the arena of the thread that
//! allocated it, and only that thread can release all of it. Databases are therefore opened on threads
//! that stay until the disk is dropped, and then release the memory.

use std::{io, sync::mpsc, thread};

use parking_lot::Mutex;
use quorate_platform::heap;

/// Each flush advances sled's epoch, and frees up to eight bags of its deferred garbage.
const FLUSHES: usize = 64;

type Work = Box<dyn FnOnce() + Send>;

/// A disk's pool of idle threads for opening databases. It grows to the peak number of concurrent
/// opens.
#[derive(Debug, Default)]
pub(super) struct Openers(Mutex<Vec<Opener>>);

#[derive(Debug)]
struct Opener {
    work: mpsc::Sender<Work>,
    thread: thread::JoinHandle<()>,
}

impl Openers {
    /// Runs `open` on one of the threads, and waits for it.
    pub(super) fn run<T: Send + 'static>(
        &self,
        open: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let idle = self.0.lock().pop();
        let opener = idle.map_or_else(Opener::spawn, Ok)?;
        let (done, result) = mpsc::channel();
        let sent = opener.work.send(Box::new(move || drop(done.send(open()))));
        let result = sent.ok().and_then(|()| result.recv().ok());
        let result =
            result.ok_or_else(|| io::Error::other("the thread that opens databases panicked"))?;
        self.0.lock().push(opener);
        Ok(result)
    }
}

impl Drop for Openers {
    fn drop(&mut self) {
        for Opener { work, thread } in self.0.get_mut().drain(..) {
            drop(work);
            if thread.join().is_err() {
                tracing::debug!("the memory of a closed database was not released");
            }
        }
        heap::trim();
    }
}

impl Opener {
    fn spawn() -> io::Result<Self> {
        let (work, queue) = mpsc::channel::<Work>();
        let thread = thread::Builder::new().name("quorate-open".into()).spawn(move || {
            queue.into_iter().for_each(|open| open());
            (0..FLUSHES).for_each(|_| sled::crossbeam_pin().flush());
            heap::trim_own_arena();
        })?;
        Ok(Self { work, thread })
    }
}
