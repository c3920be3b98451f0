//! Pools as fair, fenced semaphores.
//!
//! ```no_run
//! # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! let grant = client.pool("gpus").acquire([("gpu", 2)]).tenant("train").await?;
//! println!("cards {:?}, token {}", grant.units("gpu"), grant.epoch().token());
//! tokio::select! {
//!     _ = tokio::signal::ctrl_c() => {}
//!     notice = grant.revoked() => println!("save and stop within {:?}", notice.remaining()),
//!     why = grant.lost() => println!("stop now: {why:?}"),
//! }
//! grant.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! A grant is a lease with a session of its own. Nobody else gets its resources until it is released or dropped, or
//! [`PoolGrant::is_held`] has turned false.

pub(crate) mod acquire;
pub(crate) mod calls;
pub(crate) mod feed;
mod grant;
pub(crate) mod view;

use quorate_core::{AllocationId, PoolChange};
use quorate_proto::{convert::text_or_empty, rpc::pool, v1};

pub use self::{
    acquire::{Acquire, AcquireError},
    grant::{PoolGrant, RevocationNotice},
};
use crate::{call::Call, client::Client, error::Error};

impl Client {
    /// Returns a handle to a pool, which need not exist yet.
    #[must_use]
    pub fn pool(&self, name: impl AsRef<str>) -> PoolHandle {
        PoolHandle { client: self.clone(), name: name.as_ref().to_owned() }
    }
}

/// A pool.
#[derive(Debug, Clone)]
pub struct PoolHandle {
    client: Client,
    name: String,
}

/// Why a request waits.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Waiting {
    /// The request.
    pub id: AllocationId,
    /// Its place in its tenant's queue, from 1. 0 if it is not in the queue yet.
    pub position: u64,
    /// The kind of reason, such as `pool_full` or `over_limit`.
    pub reason: String,
    /// The reason, for people.
    pub message: String,
}

impl PoolHandle {
    /// Waits for a grant of these amounts of resources. Dropping the future withdraws the request, or releases a grant that
    /// has just arrived.
    pub fn acquire(&self, amount: impl IntoIterator<Item = (impl AsRef<str>, u64)>) -> Acquire {
        Acquire::new(
            self.clone(),
            amount.into_iter().map(|(name, it)| (name.as_ref().to_owned(), it)).collect(),
        )
    }

    /// Creates the pool. If it exists with other settings, the call fails with `ALREADY_EXISTS`. A program that runs at every
    /// start should use [`PoolHandle::create_if_absent`], which accepts an operator's changes.
    pub fn create(&self, settings: &PoolChange) -> Call<pool::Create> {
        Call::write(&self.client, pool::Create(calls::change_request(&self.name, settings)))
    }

    /// Creates the pool unless it exists, atomically, and returns whether it did. An existing pool stays as it is, and
    /// `settings` are then ignored.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_core::{Name, PoolChange};
    ///
    /// let mut settings = PoolChange::default();
    /// settings.capacity.insert(Name::new("slot")?, 20);
    /// let is_new = client.pool("connections").create_if_absent(&settings).await?.value;
    /// # Ok(())
    /// # }
    /// ```
    pub fn create_if_absent(&self, settings: &PoolChange) -> Call<pool::CreateIfAbsent, bool> {
        let request = calls::change_request(&self.name, settings);
        Call::write(&self.client, pool::CreateIfAbsent(request))
            .decode(|response| Ok(response.created))
    }

    /// Changes some settings of the pool, atomically. Capacity and limits may be lowered below what is granted: nothing is
    /// revoked for that, and nothing is granted above them.
    pub fn set(&self, change: &PoolChange) -> Call<pool::Set> {
        Call::write(&self.client, pool::Set(calls::change_request(&self.name, change)))
    }

    /// Returns why the pool's requests wait, oldest first.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub async fn waits(&self) -> Result<Vec<Waiting>, Error> {
        let mut all: Vec<Waiting> = Vec::new();
        loop {
            let after = text_or_empty(all.last().map(|waiting| &waiting.id));
            let request =
                v1::ListWaitsRequest { pool: self.name.clone(), after, ..Default::default() };
            let (page, has_more) = calls::list_waits(&self.client, request).await?.value;
            all.extend(page);
            if !has_more {
                return Ok(all);
            }
        }
    }
}
