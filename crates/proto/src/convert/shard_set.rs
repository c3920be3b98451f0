//! Conversions of the options of shard sets.

use quorate_core::ShardSetOptions;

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
