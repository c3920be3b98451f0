//! A descriptor that another thread makes readable, to wake an event loop: an `eventfd`, or a socket pair in the fallback.

use std::{
    io,
    os::{
        fd::{AsRawFd, OwnedFd, RawFd},
        unix::net::UnixStream,
    },
};

/// Readable from [`Self::wake`] until [`Self::reset`]. Neither blocks.
#[derive(Debug)]
pub struct Waker {
    reader: OwnedFd,
    /// `None`: the reader is written to.
    writer: Option<OwnedFd>,
}

impl Waker {
    /// Creates one that is not readable yet.
    ///
    /// # Errors
    /// Fails if there are no descriptors left.
    pub fn new() -> io::Result<Self> {
        on_linux!({
            use rustix::event::{EventfdFlags, eventfd};
            let reader = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
            Ok(Self { reader, writer: None })
        });
        Self::of_sockets()
    }

    fn of_sockets() -> io::Result<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Self { reader: reader.into(), writer: Some(writer.into()) })
    }

    /// Makes the descriptor readable.
    pub fn wake(&self) {
        // The write fails only if the buffer is full, and the descriptor is then readable anyway.
        let _ =
            rustix::io::write(self.writer.as_ref().unwrap_or(&self.reader), &1_u64.to_ne_bytes());
    }

    /// Consumes the wake-ups so far.
    pub fn reset(&self) {
        // One read empties an `eventfd`. A socket may hold more.
        let mut buffer = [0; 256];
        while rustix::io::read(&self.reader, &mut buffer) == Ok(buffer.len()) {}
    }
}

impl AsRawFd for Waker {
    fn as_raw_fd(&self) -> RawFd {
        self.reader.as_raw_fd()
    }
}

#[cfg(test)]
mod tests {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    use super::*;

    #[test]
    fn it_is_readable_from_any_number_of_wake_ups_until_a_reset() {
        for waker in [Waker::new().unwrap(), Waker::of_sockets().unwrap()] {
            let is_readable = || {
                let mut polled = [PollFd::new(&waker.reader, PollFlags::IN)];
                poll(&mut polled, Some(&Timespec::default())).unwrap() == 1
            };
            assert!(!is_readable());
            for _ in 0..1_000 {
                waker.wake();
            }
            assert!(is_readable());
            waker.reset();
            assert!(!is_readable());
        }
    }
}
