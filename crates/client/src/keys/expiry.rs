//! Entries with a time to live (TTL).
//!
//! The leader deletes such an entry once its TTL has passed since the put; until then it can be read.
//! Leader changes and restarts do not prolong it. A later put replaces the TTL, or removes it if it
//! has none.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_proto::{
    rpc::{expiry, store},
    v1,
};

use crate::{
    call::Call,
    client::Client,
    keys::records::{FoundRecord, IntoKey, previous_record},
};

impl Client {
    /// Reads when an entry expires, on the cluster's clock. `None` if it is absent or has no TTL.
    pub fn expires_at(&self, key: impl IntoKey) -> Call<expiry::Get, Option<SystemTime>> {
        let request = v1::GetExpiryRequest { key: Some(key.into_key().into()), read: None };
        Call::read(self, expiry::Get(request)).decode(|response| {
            let at = Duration::from_millis(response.expires_at_ms);
            Ok((!at.is_zero()).then(|| UNIX_EPOCH + at))
        })
    }
}

impl Call<store::Put, Option<FoundRecord>> {
    /// Makes the entry [expire](crate::keys::expiry) after `ttl`: at most 100 years, and rounded up to
    /// at least a millisecond.
    pub fn ttl(self, ttl: Duration) -> Call<expiry::Put, Option<FoundRecord>> {
        let v1::PutRequest { key, value, return_previous, session, context } =
            self.operation.0.clone();
        let ttl_ms = ttl_ms(ttl);
        let request =
            v1::ExpiringPutRequest { key, value, return_previous, session, ttl_ms, context };
        self.step(Call::write(&self.client, expiry::Put(request)).decode(previous_record))
    }
}

/// Never 0, which would mean that the entry does not expire.
pub(crate) fn ttl_ms(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX).max(1)
}
