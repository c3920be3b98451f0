//! The gRPC interface of Quorate: generated messages and services, and their conversions to and
//! from `quorate-core`.
//!
//! Owns the wire format for clients and between coordinators, including that of errors. Must not
//! know about Raft's types, disks or connections.
//!
//! Names of services end in `Service`: a service and a message of one package cannot share a name.

mod codec;
pub mod convert;
pub mod decoded;
pub mod encoded;
pub mod errors;
mod headers;
pub mod level;
pub mod rpc;
mod unary;

pub use convert::ConvertError;
pub use errors::{ErrorDetails, Reason, WriteOutcome};

/// Generated from `proto/quorate/v1`.
#[expect(
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    clippy::large_enum_variant,
    reason = "generated"
)]
pub mod v1 {
    tonic::include_proto!("quorate.v1");
}

/// A header, and lists that the build derives from the descriptors, for Quorate's own crates.
#[doc(hidden)]
pub mod internal {
    pub use crate::headers::{CLUSTER_HEADER, InHeader};

    /// Returns the response of a coordinator's port for `purpose` to a call that it does not serve. The header of the feature
    /// level tells a client that no proxy has made it up, so that a retry would not help.
    #[must_use]
    pub fn wrong_port(purpose: &str) -> tonic::Status {
        let message =
            format!("this is not a client address, but a coordinator's port for {purpose}");
        let mut status = tonic::Status::unimplemented(message);
        crate::level::tell(status.metadata_mut());
        status
    }

    include!(concat!(env!("OUT_DIR"), "/lists.rs"));
}

/// Sorts records by `id`, which compares numbers numerically, unlike key order.
#[doc(hidden)]
pub fn sort_by_id<I: Ord>(records: &mut [v1::Record], id: fn(&quorate_core::Key) -> Option<I>) {
    records.sort_by_cached_key(|record| id(&record.key.clone()?.try_into().ok()?));
}

/// The descriptors of all services, for server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
