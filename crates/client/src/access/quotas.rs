//! The calls of `QuotaService`.

use std::{collections::BTreeMap, num::NonZeroU64};

use quorate_core::MemberId;
use quorate_proto::{ConvertError, v1};

use crate::{
    call::{Audited, Call, Carried, Operation, Read, rpc},
    client::Client,
};

impl Client {
    /// Sets the quota of a key prefix, or of the whole store if the prefix is empty. A network's prefix is
    /// `networks/NAME/`. None removes the quota of a prefix, and resets that of the store to its default.
    pub fn set_quota(&self, prefix: &str, bytes_max: Option<NonZeroU64>) -> Call<SetQuota> {
        Call::new(self, SetQuota { prefix: prefix.to_owned(), bytes_max })
    }

    /// Lists the store's quota, then the quotas of prefixes in key order. A caller without `read settings` gets those
    /// that apply to its keys.
    pub fn list_quotas(&self) -> Call<ListQuotas> {
        Call::new(self, ListQuotas)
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

/// Sets or removes a quota. It uses no session, so it works when none can be opened.
#[derive(Debug, Clone)]
pub struct SetQuota {
    prefix: String,
    bytes_max: Option<NonZeroU64>,
}

impl Audited for SetQuota {}

impl Operation for SetQuota {
    type Output = ();
    rpc!(Control, quota_service_client::QuotaServiceClient.set(SetQuotaRequest) -> SetQuotaResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::SetQuotaRequest::default();
        request.prefix.clone_from(&self.prefix);
        request.bytes_max = self.bytes_max.map_or(0, NonZeroU64::get);
        request.context = carried.context;
        request
    }

    fn read(&self, _answer: Self::Answer) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// Lists the quotas.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ListQuotas;

impl Read for ListQuotas {}

impl Operation for ListQuotas {
    type Output = Vec<Quota>;
    rpc!(Read, in pages, quota_service_client::QuotaServiceClient.list(ListQuotasRequest) -> ListQuotasResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::ListQuotasRequest { read: Some(carried.read.into()) }
    }

    fn read(&self, answer: Self::Answer) -> Result<Vec<Quota>, ConvertError> {
        let given = |number: u64| (number > 0).then_some(number);
        let account = |it: v1::AccountUsage| AccountUsage {
            account: it.account,
            sessions: it.sessions,
            response_bytes: it.response_bytes,
        };
        let quota = |quota: v1::Quota| Quota {
            used_bytes: quota.used_bytes,
            bytes_max: given(quota.bytes_max),
            derived_from: given(quota.derived_from_member).map(MemberId),
            capacity: (!quota.capacity_source.is_empty())
                .then_some((quota.capacity_bytes, quota.capacity_source)),
            prefix: quota.prefix,
            class_bytes: quota.class_bytes,
            accounts: quota.accounts.into_iter().map(account).collect(),
        };
        Ok(answer.quotas.into_iter().map(quota).collect())
    }
}
