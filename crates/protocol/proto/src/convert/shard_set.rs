//! Conversions of shard sets and their options.

use quorate_core::{Set, ShardSetOptions};

use super::{ConvertError, name_or_empty, needs::read_amounts, optional_name};
use crate::v1;

impl From<&ShardSetOptions> for v1::ShardSetOptions {
    fn from(options: &ShardSetOptions) -> Self {
        Self {
            restart_grace_ms: options.restart_grace_ms,
            warm_up_ms: options.warm_up_ms,
            release_deadline_ms: options.release_deadline_ms,
            standbys: options.standbys,
        }
    }
}

impl From<v1::ShardSetOptions> for ShardSetOptions {
    fn from(message: v1::ShardSetOptions) -> Self {
        let mut options = Self::default();
        options.restart_grace_ms = message.restart_grace_ms;
        options.warm_up_ms = message.warm_up_ms;
        options.release_deadline_ms = message.release_deadline_ms;
        options.standbys = message.standbys;
        options
    }
}

impl From<&Set> for v1::Set {
    fn from(set: &Set) -> Self {
        Self {
            named: set.is_named,
            initial_count: set.initial_count,
            count: set.count,
            resized: set.is_resized,
            restart_grace_ms: set.ownership.restart_grace_ms,
            warm_up_ms: set.ownership.warm_up_ms,
            release_deadline_ms: set.ownership.release_deadline_ms,
            standbys: set.ownership.standbys,
            needs: v1::Resources::from(&set.needs).amounts,
            requires: set.requires.clone(),
            pool: name_or_empty(set.pool.as_ref()),
            tenant: name_or_empty(set.tenant.as_ref()),
        }
    }
}

impl TryFrom<v1::Set> for Set {
    type Error = ConvertError;

    fn try_from(message: v1::Set) -> Result<Self, ConvertError> {
        let mut set = Self::default();
        set.is_named = message.named;
        set.initial_count = message.initial_count;
        set.count = message.count;
        set.is_resized = message.resized;
        set.ownership.restart_grace_ms = message.restart_grace_ms;
        set.ownership.warm_up_ms = message.warm_up_ms;
        set.ownership.release_deadline_ms = message.release_deadline_ms;
        set.ownership.standbys = message.standbys;
        set.needs = read_amounts(message.needs, "needs")?.into_iter().collect();
        set.requires = message.requires;
        set.pool = optional_name(&message.pool, "pool")?;
        set.tenant = optional_name(&message.tenant, "tenant")?;
        Ok(set)
    }
}
