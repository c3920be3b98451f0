//! The socket pair between a guard and its owner.
//!
//! The guard's end is its standard input, and the first thing sent over it is the command's own
//! standard input. The sockets keep message boundaries, or else each message ends with a zero byte. A
//! reader sees when the peer has closed. Invariant: sending never blocks, so neither side can stall
//! the other.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::{AsFd as _, BorrowedFd, OwnedFd},
        unix::net::UnixDatagram as StdUnixDatagram,
    },
};

use parking_lot::Mutex;
use quorate_platform::supervision::{SEND_FLAGS, is_stream, socket_pair};
use rustix::{
    io::{FdFlags, fcntl_setfd},
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
        SendAncillaryMessage, Shutdown, recvmsg, send, sendmsg, shutdown,
    },
};
use tokio::{io::Interest, net::UnixDatagram};

/// Maximum message size. Longer messages are truncated.
const MESSAGE_BYTES_MAX: usize = 1024;
/// The message that carries a file descriptor.
const FILE: &[u8] = b"file";

/// One end of the socket pair.
#[derive(Debug)]
pub(super) struct Channel {
    socket: UnixDatagram,
    is_stream: bool,
    /// What was received and not yet returned. Each complete message ends with a zero byte.
    received: Mutex<Vec<u8>>,
}

impl Channel {
    /// Creates a pair: one end to keep, and one to pass to a child process. Call within a runtime.
    ///
    /// # Errors
    /// Fails if the sockets cannot be created or registered.
    pub(super) fn pair() -> io::Result<(Self, OwnedFd)> {
        let (ours, theirs) = socket_pair()?;
        Ok((Self::new(ours)?, theirs))
    }

    /// Wraps an inherited end.
    ///
    /// # Errors
    /// Fails if `end` cannot be registered with the runtime.
    pub(super) fn new(end: OwnedFd) -> io::Result<Self> {
        let is_stream = is_stream(end.as_fd())?;
        let socket = UnixDatagram::from_std(StdUnixDatagram::from(end))?;
        Ok(Self { socket, is_stream, received: Mutex::default() })
    }

    /// Sends a message without blocking.
    ///
    /// # Errors
    /// Fails if the peer has closed, or has not read for so long that the buffer is full.
    pub(super) fn send(&self, text: &str) -> io::Result<()> {
        let mut bytes = text.as_bytes()[..text.len().min(MESSAGE_BYTES_MAX)].to_vec();
        if self.is_stream {
            bytes.push(0);
        }
        // Bypasses the runtime, which would first wait for a writability event.
        if send(&self.socket, &bytes, SEND_FLAGS)? < bytes.len() {
            // The next message would continue this one. The peer sees a close instead.
            shutdown(&self.socket, Shutdown::Write)?;
            return Err(io::ErrorKind::WriteZero.into());
        }
        Ok(())
    }

    /// Returns the next message, or `None` once the peer has closed. Cancel safe.
    pub(super) async fn receive(&self) -> Option<String> {
        let mut bytes = [0; MESSAGE_BYTES_MAX];
        loop {
            if let Some(message) = self.take_message() {
                return Some(message);
            }
            let length = match self.socket.recv(&mut bytes).await {
                // The peer closed with unread data. The reset is reported once, before the messages
                // that the peer had sent.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                    self.socket.recv(&mut bytes).await
                }
                length => length,
            };
            // Treat an error like a closed connection.
            let length = length.ok().filter(|length| *length > 0)?;

            let mut received = self.received.lock();
            received.extend_from_slice(&bytes[..length]);
            if !self.is_stream {
                received.push(0);
            }
        }
    }

    fn take_message(&self) -> Option<String> {
        let mut received = self.received.lock();
        let end = received.iter().position(|byte| *byte == 0)?;
        let message = String::from_utf8_lossy(&received[..end]).into_owned();
        received.drain(..=end);
        Some(message)
    }

    /// Sends a file descriptor.
    ///
    /// # Errors
    /// Fails if `sendmsg` fails.
    pub(super) fn send_file(&self, file: BorrowedFd<'_>) -> io::Result<()> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        let files = [file];
        // Cannot fail: the buffer is sized for one descriptor.
        control.push(SendAncillaryMessage::ScmRights(&files));
        sendmsg(&self.socket, &[IoSlice::new(FILE)], &mut control, SEND_FLAGS)?;
        Ok(())
    }

    /// Receives a file descriptor. Returns `None` if the message carries none.
    ///
    /// # Errors
    /// Fails if `recvmsg` fails, such as when there is no peer.
    pub(super) async fn receive_file(&self) -> io::Result<Option<OwnedFd>> {
        let receive = || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let mut bytes = [0; FILE.len()];
            let mut slices = [IoSliceMut::new(&mut bytes)];
            recvmsg(&self.socket, &mut slices, &mut control, RecvFlags::empty())?;
            let file = control.drain().find_map(|message| match message {
                RecvAncillaryMessage::ScmRights(mut files) => files.next(),
                _ => None,
            });
            if let Some(file) = &file {
                // A guard has one thread, so it has started no program since the receipt.
                fcntl_setfd(file, FdFlags::CLOEXEC)?;
            }
            Ok(file)
        };
        self.socket.async_io(Interest::READABLE, receive).await
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Seek as _, Write as _};

    use super::*;
    use crate::testing::cancelling;

    async fn receive(channel: &Channel) -> Option<String> {
        cancelling("a message", async || channel.receive().await).await
    }

    #[tokio::test]
    async fn messages_stay_apart_and_files_arrive() {
        let (ours, theirs) = Channel::pair().unwrap();
        let theirs = Channel::new(theirs).unwrap();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"text").unwrap();
        ours.send_file(file.as_fd()).unwrap();
        ours.send("one").unwrap();
        ours.send("two").unwrap();
        let mut same = std::fs::File::from(theirs.receive_file().await.unwrap().unwrap());
        same.rewind().unwrap();
        let mut text = String::new();
        same.read_to_string(&mut text).unwrap();
        assert_eq!(text, "text");
        assert_eq!(receive(&theirs).await.as_deref(), Some("one"));
        assert_eq!(receive(&theirs).await.as_deref(), Some("two"));
        drop(ours);
        assert_eq!(receive(&theirs).await, None);
        assert!(theirs.send("to nobody").is_err());
    }

    #[tokio::test]
    async fn the_last_words_are_heard_though_the_other_end_has_left_something_unread() {
        let (ours, theirs) = Channel::pair().unwrap();
        let theirs = Channel::new(theirs).unwrap();
        ours.send("unread").unwrap();
        theirs.send("one").unwrap();
        theirs.send("two").unwrap();
        drop(theirs);
        assert_eq!(receive(&ours).await.as_deref(), Some("one"));
        assert_eq!(receive(&ours).await.as_deref(), Some("two"));
        assert_eq!(receive(&ours).await, None);
    }

    #[tokio::test]
    async fn who_does_not_read_holds_nobody_up() {
        let (ours, _theirs) = Channel::pair().unwrap();
        let refused = (0..100_000).find(|_| ours.send("until 1").is_err());
        assert!(refused.is_some());
    }
}
