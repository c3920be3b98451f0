//! etcd's v3 API: its messages, what they mean for the state, its errors and its JSON. No IO.
//!
//! Internal to Quorate's crates. Must not know how a request is committed, or who sends it.

pub mod json;
pub mod request;
pub mod response;
pub mod watch;

mod error;
#[cfg(test)]
mod fuzz;

pub use error::{Error, unsupported};
pub use generated::{etcdserverpb, mvccpb, v3electionpb, v3lockpb};

/// The etcd version reported to clients: the lowest that kubeadm 1.34 accepts. Patroni parses it as
/// integers, and kube-apiserver requests watch progress from 3.5.13 on.
pub const VERSION: &str = "3.5.24";

/// The descriptors of all services, as an encoded `FileDescriptorSet`.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

#[expect(
    missing_docs,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    reason = "generated from `proto/etcd`"
)]
mod generated {
    pub mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
    pub mod mvccpb {
        tonic::include_proto!("mvccpb");
    }
    pub mod v3electionpb {
        tonic::include_proto!("v3electionpb");
    }
    pub mod v3lockpb {
        tonic::include_proto!("v3lockpb");
    }
}
