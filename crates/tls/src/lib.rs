//! Certificates, TLS connections, a minimal certificate authority (CA) and tokens.
//!
//! [`Credentials`] are read from [`Files`], and [`Certificates`] reloads them when they change. An
//! [`Acceptor`] identifies who connects, and a [`Connector`] verifies whom it connects to.
//!
//! The implementation is in the internal crate `tls-core`, which embedders get without the CA.

#[doc(hidden)]
pub use quorate_tls_core::internal;
pub use quorate_tls_core::{
    Accepted, Acceptor, Authority, Certificate, Certificates, Connector, Credentials, Expected,
    Files, Issued, Mode, Monitored, Purpose, Secret, Stream, TlsError,
};
