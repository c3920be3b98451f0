//! Keeps an open connection authenticated, or closes it.
//!
//! Each side closes a connection when the peer's chain expires or its CA is no longer trusted. TLS 1.3 cannot
//! renegotiate, and reconnecting would interrupt calls and streams, so renewed certificates are proven on a second,
//! short connection:
//!
//! ```text
//! client                                               server
//!   | -- full handshake, current certificates, ALPN --> |
//!   | -- binding of the open connection --------------> |  same holder? then the new chain counts for it
//!   | <------------------------------------- one byte --|
//! ```
//!
//! The binding is keying material that is exported (RFC 5705) under a private label, so only the two ends of the open
//! connection know it. One holder's renewal does not extend another connection, such as one made with a stolen copy of
//! the old key.
//!
//! The client renews when its own certificate changes, and before it gives up on the server's. If a renewal fails, or
//! the peer does not know this protocol, the connection lasts as long as the old certificates do.
//!
//! tonic's `max_connection_age` cannot replace this. Its GOAWAY leaves open streams on the old connection, where they are
//! cut when the old certificate becomes invalid. A grace period cuts them at every age limit instead, even if no certificate
//! has changed. The manual promises that a renewal interrupts no stream.

pub(crate) mod client;
pub(crate) mod server;

use std::time::Duration;

use rustls::ConnectionCommon;

/// The ALPN protocol of a renewal.
pub(crate) const PROTOCOL: &[u8] = b"quorate-renewal/1";

/// The ALPN protocol of HTTP/2 on a connection that can be renewed. Both sides prefer it to `h2`. Without it, a peer
/// of 0.6.0 would derive the binding from another label.
pub(crate) const HTTP_2: &[u8] = b"quorate-h2/1";

/// Labels that begin with `EXPERIMENTAL` are for private use (RFC 5705, section 4).
const LABEL: &[u8] = b"EXPERIMENTAL quorate certificate renewal";

/// Longest sleep of a monitor, which bounds the effect of a clock jump.
const SLEEP_MAX: Duration = Duration::from_secs(5);

/// The server's replies.
const RENEWED: u8 = 0;
const UNKNOWN_CONNECTION: u8 = 1;
const OTHER_HOLDER: u8 = 2;

/// A secret that identifies a connection.
pub(crate) type Binding = [u8; 32];

/// The binding of a connection whose handshake is complete.
pub(crate) fn binding<Side>(connection: &ConnectionCommon<Side>) -> std::io::Result<Binding> {
    connection.export_keying_material([0; 32], LABEL, None).map_err(std::io::Error::other)
}
