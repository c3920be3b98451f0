//! The option `shards` of a process: a number or `"auto"` in JSON; in bincode a number, with 0 for `"auto"`.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use serde_json::Value;

use crate::base::extensible::Since;

/// The number of shards that a process's keys are divided into. Each shard can run on a different
/// worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ShardCount {
    /// A fixed count, from 1 to 64.
    Fixed(u32),
    /// As many as the load requires: the scaler decides.
    Auto,
}

impl Default for ShardCount {
    fn default() -> Self {
        Self::Fixed(1)
    }
}

impl Since for ShardCount {}

impl Serialize for ShardCount {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Fixed(count) => to.serialize_u32(*count),
            Self::Auto if to.is_human_readable() => to.serialize_str("auto"),
            Self::Auto => to.serialize_u32(0),
        }
    }
}

impl<'de> Deserialize<'de> for ShardCount {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if !from.is_human_readable() {
            let count = u32::deserialize(from)?;
            return Ok(if count == 0 { Self::Auto } else { Self::Fixed(count) });
        }
        let value = Value::deserialize(from)?;
        match value.as_u64().map(u32::try_from) {
            Some(Ok(count)) => Ok(Self::Fixed(count)),
            _ if value == "auto" => Ok(Self::Auto),
            _ => Err(D::Error::custom("must be a whole number or \"auto\"")),
        }
    }
}
