//! Certificates and TLS connections. Internal: `quorate-tls` exports the public parts.
//!
//! ```text
//! files --> Credentials --> Certificates (read again when they change)
//!                             |                  |
//!                          Acceptor           Connector
//!                   who connects, by name     to whom, by name
//! ```
//!
//! Owns certificate and key parsing, trust decisions, name resolution, TLS connections, a minimal certificate
//! authority (CA; the feature `authority`), tokens, and the recognition of foreign web pages.
//! All cryptography comes from rustls and ring.
//!
//! Invariants: credentials are replaced atomically, and only by valid ones. Every handshake has a
//! timeout. A monitored connection is closed when its peer's certificate expires, unless that is
//! renewed (see `renewal`). No message contains a key.
//!
//! Log events name their target, which stays `quorate_tls` for existing filters.
//!
//! Must not know what is sent, or which permissions a name has.

mod accept;
mod allowlist;
#[cfg(feature = "authority")]
mod authority;
mod certificate;
mod clients;
mod connect;
mod credentials;
mod error;
mod handshake;
mod incoming;
mod members;
mod monitored;
mod names;
mod naming;
mod origin;
mod pacing;
mod refusal;
mod reload;
mod renewal;
mod secret;
mod signature;
mod stream;
mod trust;

/// For the other crates of Quorate.
#[doc(hidden)]
pub mod internal {
    #[cfg(feature = "authority")]
    pub use crate::authority::{is_ca, renew, verify};
    pub use crate::{
        accept::HANDSHAKE_MAX,
        clients::ClientCertificates,
        connect::{Step, dial, rotating},
        members::Members,
        names::Name,
        naming::{Holder, Naming},
        origin::{Foreign, Site, name_of},
        refusal::utc,
    };
}

pub use accept::{Accepted, Acceptor, Mode};
#[cfg(feature = "authority")]
pub use authority::{Authority, Issued, Purpose};
pub use certificate::Certificate;
pub use connect::{Connector, Expected};
pub use credentials::{Credentials, Files};
pub use error::TlsError;
pub use monitored::Monitored;
pub use reload::Certificates;
pub use secret::Secret;
pub use stream::Stream;

#[cfg(test)]
#[cfg(feature = "authority")]
mod tests;
