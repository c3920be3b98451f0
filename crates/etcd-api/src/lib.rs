//! etcd's v3 API: its messages, what they mean for the state, its errors and its JSON. No IO.
//!
//! Internal to Quorate's crates, and not part of the released API. Must not know how a request is committed, or who sends it.

pub mod json;
pub mod request;
pub mod response;
pub mod watch;

mod error;

pub use error::{Error, unsupported};

/// What clients are told. Patroni parses it as integers, and kube-apiserver decides by it whether to ask for progress.
pub const VERSION: &str = "3.5.13";

macro_rules! packages {
    ($($name:ident)+) => {$(
        #[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated")]
        pub mod $name {
            include!(concat!(env!("OUT_DIR"), "/", stringify!($name), ".rs"));
        }
    )+};
}

packages! { etcdserverpb mvccpb v3electionpb v3lockpb }
