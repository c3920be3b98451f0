//! The NATS JetStream source and sink. `docs/dataflow/nats.md` describes the behavior.
//!
//! ```text
//!   broker (addresses, credentials) -> connection -> stream (API) -> consumer -> source
//!                                                 -> sink
//! ```
//!
//! The client library's reconnects and ordered consumers are not relied on: after any fault, source
//! and sink resume on a new connection from their last confirmed progress. Without the cargo
//! feature `nats`, such components are rejected.

#[cfg(feature = "nats")]
mod broker;
#[cfg(feature = "nats")]
mod connection;
#[cfg(feature = "nats")]
mod consumer;
#[cfg(feature = "nats")]
mod cursor;
#[cfg(feature = "nats")]
mod envelope;
#[cfg(feature = "nats")]
mod key_header;
mod options;
#[cfg(feature = "nats")]
mod sink;
#[cfg(feature = "nats")]
mod source;
#[cfg(feature = "nats")]
mod stream;

#[cfg(not(feature = "nats"))]
pub(crate) use self::disabled::{BrokerOptions, sink, source};
pub(crate) use self::options::{ReadOptions, StartOption, Subjects};
#[cfg(feature = "nats")]
pub(crate) use self::{broker::BrokerOptions, sink::sink, source::source};

#[cfg(not(feature = "nats"))]
mod disabled {
    use quorate_http::Secret;

    use crate::{process::ProcessMaker, source::SourceMaker};

    const WHY: &str =
        "this program was built without NATS support; build it with the Cargo feature `nats`";

    #[derive(Debug, Clone, Default, serde::Deserialize)]
    pub(crate) struct BrokerOptions {}

    impl BrokerOptions {
        pub(crate) fn paths_mut(&mut self) -> Vec<&mut std::path::PathBuf> {
            Vec::new()
        }
    }

    pub(crate) fn source(
        _: &Secret,
        _: BrokerOptions,
        _: String,
        _: super::ReadOptions,
    ) -> Result<SourceMaker, String> {
        Err(WHY.into())
    }

    pub(crate) fn sink(_: &Secret, _: BrokerOptions, _: String) -> Result<ProcessMaker, String> {
        Err(WHY.into())
    }
}
