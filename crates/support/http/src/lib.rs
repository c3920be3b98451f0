//! The HTTP client behind the HTTP sink and the alert webhook.
//!
//! Owns one attempt to POST a body: TLS, headers, credentials, redirects, and whether a failure is worth a retry.
//!
//! Invariants: errors and `Debug` output show only the scheme, host and port of a URL, and never a header value or a
//! response body, since any of the rest may hold a secret. Every attempt is bounded in time and memory.
//!
//! It is built on hyper, because Cargo would enable reqwest's TLS feature for the host's copy of reqwest too. With
//! `rustls-no-provider`, `reqwest::Client::new()` then panics in a host that uses reqwest without TLS. reqwest also forwards
//! headers such as `X-Api-Key` to the target of a redirect, so it would replace only `transport`.
//!
//! Must not know what is sent. The caller schedules retries.

mod endpoint;
mod options;
mod retry;
mod secret;
mod tls;
mod transport;

/// For the other crates of Quorate.
#[doc(hidden)]
pub mod internal {
    pub use crate::tls::tls_config;
}

pub use endpoint::{Endpoint, redact_url};
pub use options::{OptionsError, RequestOptions};
pub use retry::PostError;
pub use secret::Secret;

#[cfg(test)]
mod tests;
