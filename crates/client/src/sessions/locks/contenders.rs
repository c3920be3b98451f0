//! Lists who holds each lock and who waits, for `quorate locks`.

use bytes::Bytes;
use quorate_proto::{ConvertError, v1};

use crate::{
    call::{Call, Carried, Operation, Read, rpc},
    client::Client,
};

/// Lists the holders and waiters of the locks and elections whose keys begin with `prefix`.
pub fn list_locks(client: &Client, prefix: Bytes) -> Call<ListLocks> {
    Call::new(client, ListLocks { prefix })
}

/// Lists locks.
#[derive(Debug, Clone)]
pub struct ListLocks {
    prefix: Bytes,
}

impl Read for ListLocks {}

impl Operation for ListLocks {
    type Output = Vec<v1::Contender>;
    rpc!(
        Read,
        in pages,
        session_service_client::SessionServiceClient.list_locks(ListLocksRequest)
            -> ListLocksResponse
    );

    fn request(&self, carried: Carried) -> v1::ListLocksRequest {
        v1::ListLocksRequest { prefix: self.prefix.clone(), read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::ListLocksResponse) -> Result<Self::Output, ConvertError> {
        Ok(answer.contenders)
    }
}
