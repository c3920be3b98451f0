//! Entries with a time to live (TTL).
//!
//! The leader deletes such an entry once its TTL has passed since the put; until then it can be read.
//! Leader changes and restarts do not prolong it. A later put replaces the TTL, or removes it if it
//! has none.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_core::{Key, Transaction, TransactionReply, internal::expiry::Ttls};
use quorate_proto::{ConvertError, convert::transaction::transaction_reply, v1};

use crate::{
    call::{Call, Carried, Operation, Read, Write, rpc},
    client::Client,
    keys::records::{IntoKey, Put},
};

impl Client {
    /// Reads when an entry expires, on the cluster's clock. `None` if it is absent or has no TTL.
    pub fn expires_at(&self, key: impl IntoKey) -> Call<ExpiresAt> {
        Call::new(self, ExpiresAt { key: key.into_key() })
    }
}

impl Call<Put> {
    /// Makes the entry [expire](crate::keys::expiry) after `ttl`: at most 100 years, and rounded up to
    /// at least a millisecond.
    pub fn ttl(self, ttl: Duration) -> Call<PutExpiring> {
        let put = PutExpiring { put: self.operation.clone(), ttl_ms: ttl_ms(ttl) };
        self.step(Call::new(&self.client, put))
    }
}

/// Never 0, which would mean that the entry does not expire.
pub(crate) fn ttl_ms(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX).max(1)
}

/// Writes an entry that expires.
#[derive(Debug, Clone)]
pub struct PutExpiring {
    put: Put,
    ttl_ms: u64,
}

impl Write for PutExpiring {}

impl Operation for PutExpiring {
    type Output = <Put as Operation>::Output;
    rpc!(Write, expiry_service_client::ExpiryServiceClient.put(ExpiringPutRequest) -> PutResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut it = v1::ExpiringPutRequest::default();
        v1::PutRequest {
            key: it.key,
            value: it.value,
            return_previous: it.return_previous,
            session: it.session,
            context: it.context,
        } = self.put.request(carried);
        it.ttl_ms = self.ttl_ms;
        it
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        self.put.read(answer)
    }
}

/// Commits a transaction in which some puts have a TTL, or keep one.
#[derive(Debug, Clone)]
pub(crate) struct CommitExpiring {
    pub(crate) transaction: Transaction,
    pub(crate) ttls: Ttls,
    pub(crate) keep_lifetimes: bool,
}

impl Operation for CommitExpiring {
    type Output = TransactionReply;
    rpc!(
        Write,
        expiry_service_client::ExpiryServiceClient.transaction(ExpiringTransactionRequest)
            -> TransactionResponse
    );

    fn request(&self, carried: Carried) -> Self::Request {
        let mut it = v1::ExpiringTransactionRequest::default();
        v1::TransactionRequest {
            preconditions: it.preconditions,
            success: it.success,
            failure: it.failure,
            guards: it.guards,
            context: _,
        } = self.transaction.clone().into();
        Ttls { success: it.success_ttl_ms, failure: it.failure_ttl_ms, .. } = self.ttls.clone();
        it.keep_lifetimes = self.keep_lifetimes;
        it.context = carried.context;
        it
    }

    fn read(&self, answer: Self::Answer) -> Result<TransactionReply, ConvertError> {
        transaction_reply(answer)
    }
}

/// Reads when an entry expires.
#[derive(Debug, Clone)]
pub struct ExpiresAt {
    key: Key,
}

impl Read for ExpiresAt {}

impl Operation for ExpiresAt {
    type Output = Option<SystemTime>;
    rpc!(Read, expiry_service_client::ExpiryServiceClient.get(GetExpiryRequest) -> GetExpiryResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::GetExpiryRequest { key: Some(self.key.clone().into()), read: Some(carried.read.into()) }
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        let at = Duration::from_millis(answer.expires_at_ms);
        Ok((!at.is_zero()).then(|| UNIX_EPOCH + at))
    }
}
