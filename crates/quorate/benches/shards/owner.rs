//! A shard owner's linearizable read. `tests/benchmarks/hiqlite/run` replaces it for a release that has
//! no `Shard::get`.

use anyhow::Result;
use quorate::{Client, Shard};

use crate::{load::Store, reads::has_value};

#[derive(Clone)]
pub(crate) struct Owner(Shard);

impl Owner {
    pub(crate) fn new(_client: Client, shard: Shard) -> Self {
        Self(shard)
    }
}

impl Store for Owner {
    async fn write(&self, key: &str, value: Vec<u8>) -> Result<()> {
        Ok(self.0.put(key, value).await.map(drop)?)
    }

    async fn holds(&self, key: &str, value: &[u8]) -> Result<bool> {
        Ok(self.0.get(key).await?.is_some_and(|found| has_value(&found.value, value)))
    }
}
