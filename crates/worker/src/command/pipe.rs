//! The reading end of a program's standard output.
//!
//! A round trip through Tokio's reactor costs more than a fast program takes for a message. So
//! while replies arrive in quick succession, the reading thread blocks on the pipe instead, for a
//! bounded time and without stalling other tasks.

use std::{
    io,
    os::fd::{AsFd as _, OwnedFd},
    pin::Pin,
    task::{Context, Poll},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::{ioctl_fionbio, ioctl_fionread, read},
};
use tokio::{
    io::{AsyncRead, ReadBuf},
    net::unix::pipe::Receiver,
    runtime::{Handle, RuntimeFlavor},
    task::block_in_place,
};

/// Timeout of one blocking wait. A value below the kernel's tick would reprogram the hardware timer
/// for every wait.
const BLOCK_MAX: Timespec = Timespec { tv_sec: 0, tv_nsec: 10_000_000 };
/// How many reads may block for one reply. Unbuffered programs write a line in several parts.
const BLOCKING_READS_MAX: u8 = 4;

/// A pipe reader that switches between blocking reads and Tokio's reactor.
#[derive(Debug)]
pub(super) struct OutputPipe {
    /// `None` after registering or deregistering with the reactor has failed.
    end: Option<End>,
    /// False on a single-threaded runtime.
    may_block: bool,
    blocking_reads: u8,
}

#[derive(Debug)]
enum End {
    Registered(Receiver),
    /// Not registered with the reactor, which every reply would otherwise wake too.
    Unregistered(OwnedFd),
}

impl OutputPipe {
    pub(super) fn new(fd: OwnedFd) -> io::Result<Self> {
        ioctl_fionbio(&fd, true)?;
        let may_block = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        Ok(Self { end: Some(End::Unregistered(fd)), may_block, blocking_reads: 0 })
    }

    /// Sets whether the next line is expected within microseconds, which enables blocking reads.
    pub(super) fn expect_soon(&mut self, is_expected: bool) {
        self.blocking_reads = if is_expected && self.may_block { BLOCKING_READS_MAX } else { 0 };
    }

    /// Returns the number of bytes currently in the pipe.
    pub(super) fn available(&self) -> io::Result<u64> {
        Ok(ioctl_fionread(match self.end.as_ref().ok_or(io::ErrorKind::BrokenPipe)? {
            End::Registered(receiver) => receiver.as_fd(),
            End::Unregistered(fd) => fd.as_fd(),
        })?)
    }
}

impl AsyncRead for OutputPipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut end = self.end.take().ok_or(io::Error::from(io::ErrorKind::BrokenPipe))?;
        if self.blocking_reads > 0 {
            let fd = match end {
                End::Registered(receiver) => receiver.into_nonblocking_fd()?,
                End::Unregistered(fd) => fd,
            };
            // After a timeout or a signal the read fails, and the reactor takes over.
            let _ =
                block_in_place(|| poll(&mut [PollFd::new(&fd, PollFlags::IN)], Some(&BLOCK_MAX)));
            let count = read(&fd, buffer.initialize_unfilled());
            end = End::Unregistered(fd);
            if let Ok(count) = count {
                buffer.advance(count);
                (self.end, self.blocking_reads) = (Some(end), self.blocking_reads - 1);
                return Poll::Ready(Ok(()));
            }
            self.blocking_reads = 0;
        }
        let mut receiver = match end {
            End::Registered(receiver) => receiver,
            End::Unregistered(fd) => Receiver::from_owned_fd_unchecked(fd)?,
        };
        let polled = Pin::new(&mut receiver).poll_read(context, buffer);
        self.end = Some(End::Registered(receiver));
        polled
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use tokio::io::AsyncReadExt as _;

    use super::*;

    async fn read_in_both_modes() {
        let (reader, mut writer) = io::pipe().unwrap();
        let mut pipe = OutputPipe::new(reader.into()).unwrap();
        for (byte, is_expected) in [(1, true), (2, false), (3, true), (4, true), (5, false)] {
            writer.write_all(&[byte]).unwrap();
            pipe.expect_soon(is_expected);
            assert_eq!(pipe.read_u8().await.unwrap(), byte);
        }
        // The write begins only when the read has stopped blocking.
        pipe.expect_soon(true);
        let write = async move { writer.write_all(&[6]).unwrap() };
        let (late, ()) = tokio::join!(biased; pipe.read_u8(), write);
        assert_eq!(late.unwrap(), 6);
        pipe.expect_soon(true);
        assert_eq!(pipe.read(&mut [0]).await.unwrap(), 0);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_blocking_read_falls_back_to_the_reactor() {
        tokio::spawn(read_in_both_modes()).await.unwrap();
    }

    #[tokio::test]
    async fn a_single_threaded_runtime_is_never_blocked() {
        read_in_both_modes().await;
    }
}
