//! The socket pair between a guard and its owner.
//!
//! The guard's end is its standard input, and the first thing sent over it is the command's own
//! standard input. The sockets are SEQPACKET: they keep message boundaries like datagrams, but a
//! reader sees when the peer has closed. Invariant: sending never blocks, so neither side can stall
//! the other.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::{BorrowedFd, OwnedFd},
        unix::net::UnixDatagram as StdUnixDatagram,
    },
};

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, send, sendmsg, socketpair,
};
use tokio::{io::Interest, net::UnixDatagram};

/// Maximum message size. Longer messages are truncated.
const MESSAGE_BYTES_MAX: usize = 1024;

/// One end of the socket pair.
#[derive(Debug)]
pub(super) struct Channel(UnixDatagram);

impl Channel {
    /// Creates a pair: one end to keep, and one to pass to a child process. Call within a runtime.
    ///
    /// # Errors
    /// Fails if the sockets cannot be created or registered.
    pub(super) fn pair() -> io::Result<(Self, OwnedFd)> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (ours, theirs) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        Ok((Self::new(ours)?, theirs))
    }

    /// Wraps an inherited end.
    ///
    /// # Errors
    /// Fails if `end` cannot be registered with the runtime.
    pub(super) fn new(end: OwnedFd) -> io::Result<Self> {
        UnixDatagram::from_std(StdUnixDatagram::from(end)).map(Self)
    }

    /// Sends a message without blocking.
    ///
    /// # Errors
    /// Fails if the peer has closed, or has not read for so long that the buffer is full.
    pub(super) fn send(&self, text: &str) -> io::Result<()> {
        let bytes = text.as_bytes();
        let bytes = &bytes[..bytes.len().min(MESSAGE_BYTES_MAX)];
        // Bypasses the runtime, which would first wait for a writability event.
        send(&self.0, bytes, SendFlags::NOSIGNAL | SendFlags::DONTWAIT)?;
        Ok(())
    }

    /// Returns the next message, or `None` once the peer has closed. Cancel safe.
    pub(super) async fn receive(&self) -> Option<String> {
        let mut bytes = [0; MESSAGE_BYTES_MAX];
        let received = match self.0.recv(&mut bytes).await {
            // The peer closed with unread data. The reset is reported once, before the messages
            // that the peer had sent.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                self.0.recv(&mut bytes).await
            }
            received => received,
        };
        match received {
            // Treat an error like a closed connection.
            Ok(0) | Err(_) => None,
            Ok(length) => Some(String::from_utf8_lossy(&bytes[..length]).into_owned()),
        }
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
        sendmsg(&self.0, &[IoSlice::new(b"file")], &mut control, SendFlags::NOSIGNAL)?;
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
            let mut bytes = [0; MESSAGE_BYTES_MAX];
            let mut slices = [IoSliceMut::new(&mut bytes)];
            recvmsg(&self.0, &mut slices, &mut control, RecvFlags::CMSG_CLOEXEC)?;
            let file = control.drain().find_map(|message| match message {
                RecvAncillaryMessage::ScmRights(mut files) => files.next(),
                _ => None,
            });
            Ok(file)
        };
        self.0.async_io(Interest::READABLE, receive).await
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read as _, Seek as _, Write as _},
        os::fd::AsFd as _,
    };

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
