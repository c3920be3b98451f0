//! The calls of `QuotaService`.

use std::{collections::BTreeMap, num::NonZeroU64};

use quorate_core::MemberId;
use quorate_proto::{rpc::quota, v1};

use crate::{call::Call, client::Client};

impl Client {
    /// Sets the quota of a key prefix, or of the whole store if the prefix is empty. A network's prefix is
    /// `networks/NAME/`. None removes the quota of a prefix, and resets that of the store to its default.
    pub fn set_quota(&self, prefix: &str, bytes_max: Option<NonZeroU64>) -> Call<quota::Set> {
        let bytes_max = bytes_max.map_or(0, NonZeroU64::get);
        let request = v1::SetQuotaRequest { prefix: prefix.to_owned(), bytes_max, context: None };
        // It uses no session, so it works when none can be opened.
        Call::control(self, quota::Set(request))
    }

    /// Lists the store's quota, then the quotas of prefixes in key order. A caller without `read settings` gets those
    /// that apply to its keys.
    pub fn list_quotas(&self) -> Call<quota::List, Vec<Quota>> {
        Call::read(self, quota::List(Default::default()))
            .decode(|response| Ok(response.quotas.into_iter().map(found_quota).collect()))
            .in_pages()
    }
}

/// A quota and its usage.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quota {
    /// The key prefix. Empty for the whole store.
    pub prefix: String,
    /// Bytes in use, including the overhead of each record.
    pub used_bytes: u64,
    /// The limit. `None` if the store has no quota yet.
    pub bytes_max: Option<u64>,
    /// The member whose memory determines the quota. `None` if the quota was set explicitly.
    pub derived_from: Option<MemberId>,
    /// The largest store that the members can hold, in bytes, and what limits it, such as `disk of member 2`.
    pub capacity: Option<(u64, String)>,
    /// The bytes in use by class, such as `data` or `responses`. Only for the whole store, and with `read settings`.
    pub class_bytes: BTreeMap<String, u64>,
    /// The accounts that have sessions. Only for the whole store. Without `read members`: only the caller's.
    pub accounts: Vec<AccountUsage>,
}

/// What the sessions of an account use.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccountUsage {
    /// The account's name.
    pub account: String,
    /// The number of its sessions.
    pub sessions: u64,
    /// The size of the responses that they cache for retries, in bytes.
    pub response_bytes: u64,
}

fn found_quota(quota: v1::Quota) -> Quota {
    let given = |number: u64| (number > 0).then_some(number);
    let account = |usage: v1::AccountUsage| AccountUsage {
        account: usage.account,
        sessions: usage.sessions,
        response_bytes: usage.response_bytes,
    };
    Quota {
        used_bytes: quota.used_bytes,
        bytes_max: given(quota.bytes_max),
        derived_from: given(quota.derived_from_member).map(MemberId),
        capacity: (!quota.capacity_source.is_empty())
            .then_some((quota.capacity_bytes, quota.capacity_source)),
        prefix: quota.prefix,
        class_bytes: quota.class_bytes,
        accounts: quota.accounts.into_iter().map(account).collect(),
    }
}
