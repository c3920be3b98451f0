//! What an account may see in a list or a stream that reaches into any network or pool.

use std::collections::BTreeSet;

use super::{deletions::missed_nothing, family, past::record_at};
use crate::{
    access::{Account, AccountName, Need, Permission, Role},
    base::{
        id::Revision,
        key::{Key, KeyRange, Kind},
    },
    cluster::{action, alert::Alert},
    connections::link::Link,
    store::{
        kind::RecordValue,
        record::{Record, Session},
        state::State,
    },
};

/// An account with the permissions that it had at some revision.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Viewer {
    pub(crate) account: AccountName,
    pub(crate) permissions: BTreeSet<Permission>,
}

/// The history no longer has the version of a record that was asked for.
pub(super) struct Compacted;

impl Viewer {
    /// Returns an account as it is now. One that does not exist has no permissions.
    pub(crate) fn current(state: &State, account: &AccountName) -> Self {
        let found = Self::at(state, std::slice::from_ref(account), state.revision).ok().flatten();
        found.unwrap_or_else(|| Self { account: account.clone(), permissions: BTreeSet::new() })
    }

    /// Returns the first of `accounts` that existed at a revision.
    pub(super) fn at(
        state: &State,
        accounts: &[AccountName],
        at: Revision,
    ) -> Result<Option<Self>, Compacted> {
        for name in accounts {
            let Some(account) = value_at::<Account>(state, name, at)? else { continue };
            let mut permissions = BTreeSet::new();
            for role in &account.roles {
                permissions
                    .extend(value_at::<Role>(state, role, at)?.unwrap_or_default().permissions);
            }
            return Ok(Some(Self { account: name.clone(), permissions }));
        }
        Ok(None)
    }

    /// Returns whether it may see a record of revision `at`.
    pub(super) fn sees(&self, state: &State, key: &Key, record: &Record, at: Revision) -> bool {
        if let Some(parent) = family::parent(key) {
            let sees_parent = record_at(state, &parent, at)
                .is_some_and(|it| self.sees(state, &parent, &it.value, at));
            // The load of a worker or an allocation is in another permission area than its parent.
            return sees_parent && (key.kind != Kind::Load || self.may_read(key.clone()));
        }

        // An allocation in a worker's stream reveals who owns its partition.
        let may_read_holder =
            family::holder(record).is_none_or(|id| self.may_read(Key::partition(id)));
        (may_read_holder && self.may_read(key.clone()))
            || key.id::<Link>().is_some_and(|id| self.may_read(Key::worker(&id.to)))
            || self.holds(state, record, at)
    }

    /// Like [`Self::sees`], in a listing. There it also sees its sessions and their allocations.
    pub(crate) fn lists(&self, state: &State, key: &Key, at: Revision) -> bool {
        let subject = family::parent(key).unwrap_or_else(|| key.clone());
        let is_own = |record: &Record| match record {
            Record::Session(session) => session.account() == Some(self.account.as_str()),
            _ => self.holds(state, record, at),
        };
        self.may_read(subject.clone())
            || match key.kind {
                Kind::Load => self.reads_all_loads(),
                Kind::Action => action::scope_of_key(key).is_some_and(|it| self.may_read(it)),
                Kind::Alert => {
                    let network = key.id::<Alert>().and_then(|it| it.network());
                    network.is_some_and(|it| self.may_read(Key::network(&it)))
                }
                Kind::Session | Kind::Allocation | Kind::AllocationStatus => {
                    record_at(state, &subject, at).is_some_and(|it| is_own(&it.value))
                }
                _ => false,
            }
    }

    /// Returns whether it lists every record that these needs ask for.
    pub(crate) fn covers(&self, needs: &[Need]) -> bool {
        needs.iter().all(|need| match need.range.as_ref().map(KeyRange::kind) {
            // The loads of workers and allocations share their keys with those of networks.
            Some(Kind::Load) => self.reads_all_loads(),
            _ => self.permissions.iter().any(|it| it.covers(need)),
        })
    }

    fn reads_all_loads(&self) -> bool {
        let need = Need::read(KeyRange::all(Kind::Load));
        self.permissions.iter().any(|it| it.covers(&need))
    }

    pub(crate) fn may_read(&self, key: Key) -> bool {
        let need = Need::read(KeyRange::Single(key));
        self.permissions.iter().any(|it| it.covers(&need))
    }

    /// An account always sees what its sessions hold, so a worker misses no grant or loss while its roles change.
    fn holds(&self, state: &State, record: &Record, at: Revision) -> bool {
        let session =
            record.session().and_then(|id| record_at(state, &Key::of::<Session>(&id), at));
        session.is_some_and(|it| {
            Session::of(&it.value).and_then(Session::account) == Some(self.account.as_str())
        })
    }
}

fn value_at<T: RecordValue + Clone>(
    state: &State,
    id: &T::Id,
    at: Revision,
) -> Result<Option<T>, Compacted> {
    let key = Key::of::<T>(id);
    let is_unchanged = state.get(&key).is_some_and(|it| it.modified <= at);
    if !is_unchanged && !missed_nothing(state, [KeyRange::Single(key.clone())], at.next()) {
        return Err(Compacted);
    }
    let at = state.history.readable(key.kind, at);
    Ok(record_at(state, &key, at).and_then(|it| T::of(&it.value).cloned()))
}
