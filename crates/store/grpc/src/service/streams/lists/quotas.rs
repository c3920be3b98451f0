//! The list of quotas. A tenant sees those that apply to its keys, and the usage of its own sessions.

use std::iter;

use quorate_core::{
    KeyRange, Kind, MemberId, Need, State,
    internal::{
        QuotaUsage, Visible, account_usage, class_usage, partial, prefix_quotas, store_capacity,
        store_quota,
    },
};
use quorate_proto::{ConvertError, v1};

use super::{
    Header, List, Outcome,
    pager::{Pager, skip_to},
};

impl List for v1::ListQuotasRequest {
    type Response = v1::ListQuotasResponse;

    fn range(&self) -> Result<KeyRange, ConvertError> {
        Ok(KeyRange::all(Kind::Setting))
    }

    fn need(&self) -> Result<Need, ConvertError> {
        Ok(partial(Need::read(KeyRange::all(Kind::Quota))))
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let visible = pager.visible.clone();
        let sees_all = visible.covers(&[self.need()?]);
        let capacity = store_capacity(state).filter(|_| sees_all).unwrap_or_default();

        let mut store = quota(store_quota(state), &capacity);
        store.accounts = accounts(state, &visible);
        if sees_all {
            store.class_bytes = class_usage(state).map(|(name, it)| (name.into(), it)).collect();
        }
        let prefixes = prefix_quotas(state).filter(|it| sees_all || visible.reaches(&it.prefix));
        let all = iter::once(store).chain(prefixes.map(|it| quota(it, &capacity)));

        Ok(Self::Response {
            header,
            quotas: pager.section(|start| skip_to(start, all.map(|it| (it.prefix.clone(), it)))),
        })
    }
}

fn accounts(state: &State, visible: &Visible) -> Vec<v1::AccountUsage> {
    let shown = account_usage(state).filter(|(name, _)| visible.shows_sessions_of(name));
    let rows = shown.map(|(name, usage)| v1::AccountUsage {
        account: name.to_string(),
        sessions: usage.sessions,
        response_bytes: usage.reply_bytes,
    });
    rows.collect()
}

fn quota(usage: QuotaUsage, capacity: &(u64, String)) -> v1::Quota {
    let mut quota = v1::Quota {
        prefix: usage.prefix,
        used_bytes: usage.used_bytes,
        bytes_max: usage.bytes_max.unwrap_or(0),
        derived_from_member: usage.derived_from.map_or(0, MemberId::get),
        ..Default::default()
    };
    (quota.capacity_bytes, quota.capacity_source) = capacity.clone();
    quota
}
