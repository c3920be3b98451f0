//! The operations that a [`Call`](crate::store::Call) can stand for, and their traits. Name them to store or
//! return a call before it is awaited.
//!
//! Each module has the RPCs of one gRPC service. For example, `put_role` returns a `Call<access::PutRole>`. Reads of keys
//! and transactions are [`Range`](crate::store::Range) and [`Commit`](crate::store::Commit).

pub use quorate_client::call::{
    Audited, Operation, Read, Rpc,
    rpc::{
        access, cluster, connection, definition, eviction, expiry, holder, network, ownership,
        partition, pool, quota, resource, session, snapshot, store, worker,
    },
};
pub use quorate_client::error::ConvertError;
