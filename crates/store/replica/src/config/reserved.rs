//! Reservation of free ports, so that they stay available until their intended user binds them.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
};

use tokio::net::TcpSocket;

/// A loopback port that the OS will not assign to another socket as a free port.
///
/// The socket is bound but never listens. A coordinator can listen on the same address, and until
/// one does, connections are refused.
#[derive(Debug)]
pub struct ReservedPort {
    address: SocketAddr,
    _socket: TcpSocket,
}

impl ReservedPort {
    /// Reserves a port until the returned value is dropped.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub fn new() -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        // The later listener needs SO_REUSEADDR too; the standard library and tokio set it.
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Self { address: socket.local_addr()?, _socket: socket })
    }

    /// Returns the reserved address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn it_is_refused_until_somebody_listens_and_again_after_that() {
        let port = ReservedPort::new().unwrap();
        let refused = || TcpStream::connect(port.address()).unwrap_err().kind();
        for _ in 0..2 {
            assert_eq!(refused(), io::ErrorKind::ConnectionRefused);
            let listener = TcpListener::bind(port.address()).unwrap();
            TcpStream::connect(port.address()).unwrap();
            drop(listener);
        }
        assert_eq!(refused(), io::ErrorKind::ConnectionRefused);
    }
}
