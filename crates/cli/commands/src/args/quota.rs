//! Arguments of `quota`.

use std::num::NonZeroU64;

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use quorate_core::{Name, base::amount, internal::network_key};

use super::values;

/// What to do with quotas.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// List the quotas, and the space used by each prefix, class of records and account
    #[command(after_help = LIST_EXAMPLES)]
    List,
    /// Set the quota of the store, a key prefix or a network
    #[command(after_help = SET_EXAMPLES)]
    Set {
        /// The limit, such as 500MiB or 2GiB
        #[arg(value_name = "SIZE", value_parser = size)]
        size: NonZeroU64,
        #[command(flatten)]
        scope: QuotaScope,
    },
    /// Reset the store's quota to its default, or remove the quota of a prefix or network
    #[command(after_help = RESET_EXAMPLES)]
    Reset(QuotaScope),
}

/// What a quota applies to: the whole store, unless an option is given.
#[derive(Debug, Args)]
pub(crate) struct QuotaScope {
    /// Select the quota of the keys that begin with this prefix, instead of the quota of the whole
    /// store
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) prefix: Option<String>,
    /// Select the quota of this network's state, offsets and dead letters, which are the keys below
    /// networks/NAME/
    #[arg(long, value_name = "NAME", value_parser = values::name, conflicts_with = "prefix")]
    network: Option<Name>,
}

impl QuotaScope {
    /// Returns the key prefix, which is empty for the whole store.
    pub(crate) fn into_prefix(self) -> String {
        self.network.map(|name| network_key(&name, "")).or(self.prefix).unwrap_or_default()
    }
}

fn size(text: &str) -> Result<NonZeroU64, &'static str> {
    let bytes = amount::read("memory", text).ok().and_then(|(_, bytes)| NonZeroU64::new(bytes));
    bytes.ok_or("expected a size above 0, such as 500MiB or 2GiB")
}

const LIST_EXAMPLES: &str = "\
The size of a key is counted as the length of its name, plus the length of its value, plus 256 bytes
of overhead.

Examples:
  quorate quota list
  quorate quota list --output json";

const SET_EXAMPLES: &str = "\
The store's default quota is about 1/8 of the smallest voter's memory. With a much larger quota,
coordinators can run out of memory. When a quota is used up, writes that add data fail with
QUOTA_EXCEEDED. Reads and deletes keep working. Sessions and locks keep working too, because extra
space is reserved for them.

Examples:
  quorate quota set 2GiB
  quorate quota set 100MiB --prefix cache/
  quorate quota set 500MiB --network orders";

const RESET_EXAMPLES: &str = "\
Examples:
  quorate quota reset
  quorate quota reset --prefix cache/";
