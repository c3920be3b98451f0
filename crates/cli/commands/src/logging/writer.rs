//! A non-blocking log writer: lines are queued, and a dedicated thread writes them to standard
//! error.
//!
//! Invariant: logging never blocks and never fails, even with an unread pipe, a closed pipe or a
//! full disk. When the queue is full, lines are dropped and counted, and the count is written once
//! the queue drains.

use std::{
    io::{self, Write},
    mem,
    sync::{Arc, Condvar, Mutex, PoisonError},
    thread,
    time::Duration,
};

use tracing_subscriber::fmt::MakeWriter;

/// The capacity of the queue.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// The pause after each write, so that a burst of lines costs few system calls.
const WRITE_PAUSE: Duration = Duration::from_millis(1);
/// The timeout for flushing the last lines at process exit.
const FLUSH_MAX: Duration = Duration::from_millis(500);

/// A handle for queueing log lines. Clones share the queue.
#[derive(Debug, Clone, Default)]
pub(super) struct LogWriter(Arc<Queue>);

#[derive(Debug, Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    bytes: Vec<u8>,
    dropped: u64,
    /// Whether the thread has taken bytes that it has not written yet.
    writing: bool,
}

impl LogWriter {
    /// Starts the thread that writes to `target`. It ends with the process.
    pub(super) fn start(target: impl Write + Send + 'static) -> io::Result<Self> {
        let writer = Self::default();
        let queue = Arc::clone(&writer.0);
        thread::Builder::new().name("log".to_owned()).spawn(move || queue.write_to(target))?;
        Ok(writer)
    }

    /// Waits until everything is written, for at most `FLUSH_MAX`.
    pub(super) fn flush(&self) {
        let pending = |waiting: &mut Waiting| waiting.writing || !waiting.bytes.is_empty();
        let waiting = self.0.lock();
        // A timeout means that the reader is too slow, and the process exits anyway.
        drop(self.0.changed.wait_timeout_while(waiting, FLUSH_MAX, pending));
    }
}

impl Queue {
    fn lock(&self) -> std::sync::MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, line: &[u8]) {
        let mut waiting = self.lock();
        if waiting.bytes.len() + line.len() > WAITING_BYTES_MAX {
            waiting.dropped += 1;
            return;
        }
        let is_idle = !waiting.writing && waiting.bytes.is_empty();
        waiting.bytes.extend_from_slice(line);
        drop(waiting);
        if is_idle {
            self.changed.notify_all();
        }
    }

    fn write_to(&self, mut target: impl Write) {
        loop {
            let mut waiting = self.lock();
            waiting.writing = false;
            self.changed.notify_all();
            while waiting.bytes.is_empty() {
                waiting = self.changed.wait(waiting).unwrap_or_else(PoisonError::into_inner);
            }
            waiting.writing = true;
            let mut bytes = mem::take(&mut waiting.bytes);
            let dropped = mem::take(&mut waiting.dropped);
            drop(waiting);
            if dropped > 0 {
                let note = format!("{dropped} log lines were dropped: the reader was too slow\n");
                bytes.extend_from_slice(note.as_bytes());
            }
            // There is nowhere to report a failure to write the log.
            let _ = target.write_all(&bytes);
            thread::sleep(WRITE_PAUSE);
        }
    }
}

impl<'w> MakeWriter<'w> for LogWriter {
    type Writer = &'w Self;

    fn make_writer(&'w self) -> Self::Writer {
        self
    }
}

impl Write for &LogWriter {
    /// Queues `line`. The subscriber always passes whole lines.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.add(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::Read,
        sync::mpsc::{Receiver, channel},
    };

    use super::*;

    /// Takes as much as it is allowed to.
    struct Reader(Receiver<()>, Arc<Mutex<Vec<u8>>>);

    impl Write for Reader {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.recv().map_err(io::Error::other)?;
            self.1.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_reader_that_does_not_read_holds_up_nobody() {
        let (allow, allowed) = channel();
        let read = Arc::new(Mutex::new(Vec::new()));
        let log = LogWriter::start(Reader(allowed, Arc::clone(&read))).unwrap();
        let line = [b'x'; 1024];
        for _ in 0..=2 * WAITING_BYTES_MAX / line.len() {
            (&log).write_all(&line).unwrap();
        }
        // All that fitted comes in two writes at most, with the note.
        (0..2).for_each(|_| allow.send(()).unwrap());
        log.flush();
        let text = String::from_utf8(read.lock().unwrap().clone()).unwrap();
        assert!(text.contains(" log lines were dropped: the reader was too slow\n"));
    }

    #[test]
    fn a_reader_that_is_gone_is_no_error() {
        let (mut reader, writer) = io::pipe().unwrap();
        let log = LogWriter::start(writer).unwrap();
        (&log).write_all(b"first\n").unwrap();
        let mut first = [0; 6];
        reader.read_exact(&mut first).unwrap();
        assert_eq!(&first, b"first\n");
        drop(reader);
        for _ in 0..3 {
            (&log).write_all(b"lost\n").unwrap();
            log.flush();
        }
    }
}
