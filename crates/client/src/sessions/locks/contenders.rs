//! Lists who holds each lock and who waits, for `quorate locks`.

use bytes::Bytes;
use quorate_proto::{rpc::session, v1};

use crate::{call::Call, client::Client};

/// Lists the holders and waiters of the locks and elections whose keys begin with `prefix`.
pub fn list_locks(client: &Client, prefix: Bytes) -> Call<session::ListLocks, Vec<v1::Contender>> {
    Call::read(client, session::ListLocks(v1::ListLocksRequest { prefix, read: None }))
        .decode(|response| Ok(response.contenders))
        .in_pages()
}
