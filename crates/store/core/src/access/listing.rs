//! Reads that are wider than a role: lists, previews and watches omit what their account may not read.
//!
//! An account that may read nothing of what it asks for is refused, since an empty response would hide the mistake. A range of
//! keys is never filtered: programs copy and delete by what they find there.

use super::{AccountName, Area, Need, Right, isolation::authorize};
use crate::{
    allocations::pool::Allocation,
    base::{
        key::{Key, KeyRange, Kind},
        name::Name,
    },
    store::{kind::RecordValue as _, rejection::Rejection, state::State},
    streams::{filter::Filter, view::join::View, watch::Viewer},
};

/// What a response may show. The default shows everything.
#[derive(Debug, Default)]
pub struct Visible(Option<Viewer>);

/// Lets a permission for a part of its range satisfy a need. The response must then be filtered with [`Visible`].
#[must_use]
pub fn partial(need: Need) -> Need {
    Need { is_partial: !matches!(need.range, None | Some(KeyRange::Single(_))), ..need }
}

/// Returns what a read of stored records needs.
#[must_use]
pub fn range_need(range: KeyRange) -> Need {
    let need = Need::read(range);
    if matches!(need.area, Area::Networks | Area::Pools) { partial(need) } else { need }
}

impl Visible {
    /// Returns what an account may read.
    #[must_use]
    pub fn to(state: &State, account: &AccountName) -> Self {
        Self(Some(Viewer::current(state, account)))
    }

    /// Returns whether a response for these needs may have to be filtered.
    #[must_use]
    pub fn applies_to(needs: &[Need]) -> bool {
        needs.iter().any(|need| need.is_partial)
    }

    /// Returns whether it hides nothing of what these needs ask for.
    #[must_use]
    pub fn covers(&self, needs: &[Need]) -> bool {
        self.0.as_ref().is_none_or(|it| it.covers(needs))
    }

    /// Returns whether the account's roles let it read a key.
    #[must_use]
    pub fn may_read(&self, key: &Key) -> bool {
        self.0.as_ref().is_none_or(|it| it.may_read(key.clone()))
    }

    /// Returns whether a list has a record of `state`.
    #[must_use]
    pub fn shows(&self, state: &State, key: &Key) -> bool {
        self.0.as_ref().is_none_or(|it| it.lists(state, key, state.revision()))
    }

    /// Counts the records of a range that a list has. It reads them only if it may hide some.
    #[must_use]
    pub fn count(&self, state: &State, range: &KeyRange) -> usize {
        if self.covers(&[range_need(range.clone())]) {
            return state.count_in(range);
        }
        state.range(range).filter(|(key, _)| self.shows(state, key)).count()
    }

    /// Returns whether the account may read any key that starts with `prefix`.
    #[must_use]
    pub fn reaches(&self, prefix: &str) -> bool {
        self.0.as_ref().is_none_or(|it| it.permissions.iter().any(|it| it.reaches(prefix)))
    }

    /// Returns whether it shows the sessions of an account.
    #[must_use]
    pub fn shows_sessions_of(&self, account: &AccountName) -> bool {
        self.0.as_ref().is_some_and(|it| it.account == *account)
            || self.covers(&[Need::read(KeyRange::all(Kind::Session))])
    }

    /// Returns whether it shows any record that a need's range could have.
    pub(super) fn overlaps(&self, need: &Need) -> bool {
        let Some((viewer, range)) = self.0.as_ref().zip(need.range.as_ref()) else { return false };
        let has = |name: String| range.contains(&Key { kind: range.kind(), bytes: name.into() });
        range.kind() == Kind::Session
            || range.kind() == Kind::Quota && self.reaches("")
            || viewer.permissions.iter().any(|it| {
                let stem = it.names.trim_end_matches('*');
                it.covers(need) || (it.area == need.area && has(stem.to_owned()))
            })
    }
}

impl Filter {
    /// Returns whether a watch that exceeds its subscriber's roles is filtered like a list. One of workers alone is not: routers
    /// and workers would miss the addresses of their peers.
    pub(crate) fn is_listing(&self) -> bool {
        let is_filtered = |kind: &Kind| matches!(kind.area(), Area::Networks | Area::Pools);
        self.worker.is_none()
            && self.network.is_none()
            && self.partition.is_none()
            && (self.kinds.is_empty() || self.kinds.iter().any(is_filtered))
    }
}

/// Checks that an account may watch a filter, or a part of it that is a listing.
pub(crate) fn authorize_watch(
    state: &State,
    account: &AccountName,
    filter: &Filter,
) -> Result<(), Rejection> {
    let needs = filter.needs();
    let whole = authorize(state, account, &needs);
    if whole.is_ok() && filter.has_only_views() {
        return authorize_any_view(state, account, filter);
    }
    if whole.is_ok() || !filter.is_listing() {
        return whole;
    }

    // A prefix that can match keys is meant for them.
    let keys = needs.iter().find(|need| need.area == Area::Keys);
    if let Some(keys) = keys.filter(|_| !filter.key_prefix.is_empty()) {
        return authorize(state, account, std::slice::from_ref(keys));
    }

    let visible = Visible::to(state, account);
    let mut listed = needs.iter().filter(|it| matches!(it.area, Area::Networks | Area::Pools));
    match listed.any(|need| visible.overlaps(need)) || follows_own_grants(state, account, filter) {
        true => Ok(()),
        false => whole,
    }
}

/// Roles narrow the rows of a worker, and the grants of a network. Like their lists, they are refused if nothing can remain.
fn authorize_any_view(
    state: &State,
    account: &AccountName,
    filter: &Filter,
) -> Result<(), Rejection> {
    let of_view = |view: View| authorize(state, account, &[partial(view.need(filter))]);
    View::named_by(filter).map(of_view).reduce(Result::or).unwrap_or(Ok(()))
}

/// The leader grants a partition's allocation to its owner, who must learn of it without a permission for the pool.
fn follows_own_grants(state: &State, account: &AccountName, filter: &Filter) -> bool {
    let pool = str::from_utf8(&filter.key_prefix).ok().and_then(|it| it.strip_suffix('/'));
    let Some(pool) = pool.and_then(|it| Name::new(it).ok()) else { return false };
    let may_run =
        |network| state.allows(account, [&Need::of(Right::Write, Key::network(network))]).is_ok();

    // A network that has changed its pool still holds the former one's leases.
    let range = KeyRange::of_pool(&pool);
    let allocations = state.range(&range).filter_map(|(_, it)| Allocation::of(&it.value));
    let holders = allocations.filter_map(|it| it.holder.network());
    filter.kinds.contains(&Kind::Allocation) && state.networks_of(&pool).chain(holders).any(may_run)
}
