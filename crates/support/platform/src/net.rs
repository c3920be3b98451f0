//! Listening sockets on which `[::]` means all addresses of the host, whichever IP versions it has, and the socket
//! options and addresses that only Linux has.

use std::{
    ffi::OsStr,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    os::{fd::AsFd, unix},
};

use rustix::{io::Errno, net::sockopt::set_ipv6_v6only};
use tokio::net::{TcpSocket, TcpStream};

/// Length of the accept backlog. The default of 128 overflows in a burst, and each client whose SYN
/// is dropped waits a second or more.
const BACKLOG: i32 = 4_096;

/// Opens a non-blocking listener. `[::]` accepts IPv4 too, even with `net.ipv6.bindv6only`, and
/// becomes `0.0.0.0` on a kernel without IPv6.
///
/// # Errors
/// Fails if the address cannot be bound.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    if address.ip() != Ipv6Addr::UNSPECIFIED {
        return listen_only(address);
    }

    let dual_stack = TcpSocket::new_v6().and_then(|socket| {
        set_ipv6_v6only(&socket, false)?;
        bind(&socket, address)
    });
    dual_stack.or_else(|error| match Errno::from_io_error(&error) {
        Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::ADDRNOTAVAIL) => {
            listen_only((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        // With `bindv6only`, another program may have the same port for IPv4.
        _ => listen_only(address),
    })
}

/// Returns a client's address as the client knows it. A dual-stack socket reports `::ffff:a.b.c.d` for IPv4.
#[must_use]
pub fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Limits the unsent bytes that the kernel buffers for a connection. The fallback does nothing.
///
/// # Errors
/// Fails if the system refuses.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux can"))]
pub fn limit_unsent(stream: &TcpStream, bytes: u32) -> io::Result<()> {
    on_linux!(socket2::SockRef::from(stream).set_tcp_notsent_lowat(bytes));
    Ok(())
}

/// Returns the address of a Unix socket. On Linux, a name that starts with `@` is in the abstract namespace.
///
/// # Errors
/// Fails if the name is too long.
pub fn unix_address(name: &OsStr) -> io::Result<unix::net::SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = name.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt as _;
        return unix::net::SocketAddr::from_abstract_name(name);
    }
    unix::net::SocketAddr::from_pathname(name)
}

fn listen_only(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    bind(&socket, address)
}

fn bind(socket: &TcpSocket, address: SocketAddr) -> io::Result<TcpListener> {
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;

    // Tokio's own `listen` needs a runtime.
    rustix::net::listen(socket, BACKLOG)?;
    Ok(socket.as_fd().try_clone_to_owned()?.into())
}
