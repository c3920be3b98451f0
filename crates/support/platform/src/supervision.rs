//! The calls that the supervisor process of a command needs, and its owner.

use std::{
    env, io,
    os::{
        fd::{BorrowedFd, OwnedFd},
        unix::net::UnixStream,
    },
    path::PathBuf,
    time::Duration,
};

use rustix::net::{SendFlags, SocketType, sockopt};
use tokio::{io::AsyncReadExt as _, net::unix::pipe};

use crate::{boot_time, lease_time, portable::CLOCK_FLOOR_VARIABLE};

/// How often the fallback reads the lease clock, which may jump when the machine wakes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the path that starts this program again. On Linux that holds even if its file has been replaced.
///
/// # Errors
/// Fails if the system does not know the path.
pub fn own_program() -> io::Result<PathBuf> {
    on_linux!(Ok("/proc/self/exe".into()));
    env::current_exe()
}

/// Returns an environment variable with which a child's [`lease_time`] starts no earlier than that of this process.
/// Only the fallback needs one: its clock gets ahead of a new process's whenever the wall clock is set back.
#[must_use]
pub fn clock_variable() -> Option<(&'static str, String)> {
    boot_time().is_none().then(|| (CLOCK_FLOOR_VARIABLE, lease_time().as_nanos().to_string()))
}

/// Makes this process the parent of its orphaned descendants. The fallback cannot, and returns false.
///
/// # Errors
/// Fails if the system refuses.
pub fn adopt_orphans() -> io::Result<bool> {
    on_linux!({
        rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
        Ok(true)
    });
    Ok(false)
}

/// Creates two connected, non-blocking sockets. A reader sees when its peer has closed. They keep message boundaries
/// (`SOCK_SEQPACKET`), except in the fallback: see [`is_stream`].
///
/// # Errors
/// Fails if there are no descriptors left.
pub fn socket_pair() -> io::Result<(OwnedFd, OwnedFd)> {
    on_linux!({
        use rustix::net::{AddressFamily, SocketFlags, socketpair};
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        Ok(socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?)
    });

    let (one, other) = UnixStream::pair()?;
    for socket in [&one, &other] {
        socket.set_nonblocking(true)?;
        #[cfg(target_vendor = "apple")]
        sockopt::set_socket_nosigpipe(socket, true)?;
    }
    Ok((one.into(), other.into()))
}

/// Whether a socket keeps no message boundaries.
///
/// # Errors
/// Fails if it is no socket.
pub fn is_stream(socket: BorrowedFd<'_>) -> io::Result<bool> {
    Ok(sockopt::socket_type(socket)? == SocketType::STREAM)
}

/// The flags with which sending on a [`socket_pair`] neither blocks nor raises SIGPIPE.
#[cfg(not(target_vendor = "apple"))]
pub const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);
/// The flags with which sending on a [`socket_pair`] neither blocks nor raises SIGPIPE.
#[cfg(target_vendor = "apple")]
pub const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT;

/// Waits for a [`lease_time`], which includes the time that the machine is suspended.
///
/// It is a `timerfd`, wrapped as a pipe, which is the runtime's type for pollable descriptors. The fallback polls.
#[derive(Debug)]
pub struct LeaseTimer(Option<pipe::Receiver>);

impl LeaseTimer {
    /// Creates a timer. Call within a runtime.
    ///
    /// # Errors
    /// Fails if there are no descriptors left.
    pub fn new() -> io::Result<Self> {
        on_linux!(Ok(Self(Some(pipe::Receiver::from_owned_fd_unchecked(crate::linux::timer()?)?))));
        Ok(Self(None))
    }

    /// Waits until `at`, or forever. May return early. Cancel safe.
    pub async fn wait(&mut self, at: Option<Duration>) {
        let Some(at) = at else { return std::future::pending().await };
        let Some(timer) = &mut self.0 else {
            return tokio::time::sleep(at.saturating_sub(lease_time()).min(POLL_INTERVAL)).await;
        };

        #[cfg(target_os = "linux")]
        crate::linux::set_timer(&*timer, at);
        // The caller reads the clock, whatever the result.
        let _ = timer.read(&mut [0; 8]).await;
    }
}
