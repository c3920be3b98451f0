//! The switch back to a cluster from a rival that has served in its place.
//!
//! After a restore or a recovery, two clusters can take turns: the former members return and displace the new cluster, or an
//! operator chooses the one that waits. The rival may have granted locks, partitions and allocations meanwhile, with higher
//! epochs, and their holders may still run. So the cluster that continues first commits `Command::Switch`, which has the same
//! effect on holders as a restore:
//!
//! - The cluster takes a restore epoch above the rival's, so its fencing tokens are the higher ones again.
//! - Its own sessions count as evicted, because their ids have a lower restore epoch. They are no longer renewed, and expire
//!   one by one, so no revision has to release everything at once.
//! - It opens one session that stands for the rival's leases, and grants nothing until that has expired. A session is used
//!   because its timer is safe through leader changes, restarts and clock jumps.
//! - It raises its revision beyond the rival's (see `numbers`), which ends its history.
//!
//! Invariants: the restore epoch only increases. The cluster keeps its id and the identity that it was founded
//! with, which names its checkpoints and orders its writes among those of its rivals.

use std::sync::Arc;

use bytes::Bytes;

use super::leases::Lease;
use crate::{
    base::{
        extensible::extensible,
        id::{RestoreEpoch, Revision, SessionId},
        key::{Key, Kind},
        level::WITH_SWITCHES,
    },
    store::{
        apply::draft::Draft,
        command::Command,
        hash,
        record::{Record, Session, Versioned},
        rejection::{Reason, Rejection},
        reply::Reply,
        state::{Identity, State},
    },
};

/// The key of the only record of its kind.
pub(crate) static KEY: Key = Key { kind: Kind::LastSwitch, bytes: Bytes::from_static(&[0]) };

/// The label of the session that stands for the rival's leases.
const LABEL: &str = "leases of a rival cluster";

extensible! {
    /// The last switch from a rival to this cluster.
    pub struct LastSwitch {
        /// The restore epoch that the cluster has had since.
        1 => restore_epoch: u64, since WITH_SWITCHES;
        /// The session that stands for the rival's leases. It was opened by the switch.
        2 => session: Option<SessionId>, since WITH_SWITCHES;
    }
}

/// Returns the identity that the cluster was founded, restored or recovered with.
#[must_use]
pub fn founding_identity(state: &State) -> Identity {
    state.identity
}

/// Returns the TTL of a rival's leases in milliseconds, while the cluster waits for them to expire.
#[must_use]
pub fn awaited_ttl_ms(state: &State) -> Option<u64> {
    let session = state.last_switch.as_ref()?.session?;
    Some(state.session(session)?.ttl_ms)
}

/// Opens the session that stands for the rival's leases. Does nothing if the restore epoch is already above `above`.
pub(crate) fn begin(draft: &mut Draft<'_>, above: RestoreEpoch, ttl_ms: u64) -> Reply {
    if draft.state().identity().restore_epoch > above {
        return Reply::Done;
    }

    // This session replaces that of an earlier switch. No limit or quota may refuse it.
    let ttl_ms = ttl_ms.max(awaited_ttl_ms(draft.state()).unwrap_or(0));
    let id = draft.session_id();
    draft.put(&Key::session(id), Record::Session(Session { ttl_ms, label: LABEL.into() }));
    Reply::OpenSession { id, ttl_ms }
}

/// Rejects a grant while a rival's holder may still have the same thing. A member that knows of the switch delays such a
/// command instead of proposing it.
pub(crate) fn check_grant(state: &State, command: &Command) -> Result<(), Rejection> {
    if awaited_ttl_ms(state).is_some() && Lease::granted_by(command).is_some() {
        let message = "nothing is granted until the leases of a rival cluster have expired";
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    }
    Ok(())
}

impl State {
    /// Raises the revision for a switch that will take effect. The history has no holes, so it starts anew.
    pub(crate) fn prepare_switch(&mut self, above: RestoreEpoch, revision: Revision) {
        if self.identity().restore_epoch <= above && self.revision < revision {
            self.revision = revision;
            self.drop_history();
        }
    }

    /// Takes the new restore epoch. Like that of a restore, it is at least the Unix time in seconds, so that it is also above
    /// those of earlier restores that this cluster has never heard of.
    pub(crate) fn finish_switch(&mut self, above: RestoreEpoch, session: SessionId) {
        let restore_epoch = above.get().saturating_add(1).max(self.time_ms / 1_000);
        debug_assert!(restore_epoch >= self.identity().restore_epoch.get(), "epochs only increase");
        self.last_switch = Some(LastSwitch { restore_epoch, session: Some(session) });
    }

    /// Returns the last switch as a record.
    pub(crate) fn last_switch_record(&self) -> Option<(Key, Arc<Versioned<Record>>)> {
        let switch = self.last_switch.clone()?;
        let at = switch.session.map_or(Revision(0), |session| session.revision);
        let value = Record::LastSwitch(Arc::new(switch));
        Some((KEY.clone(), Arc::new(Versioned { created: at, modified: at, version: 1, value })))
    }

    pub(crate) fn last_switch_hash(&self) -> u64 {
        self.last_switch_record().map_or(0, |(key, record)| hash::record(&key, &record))
    }

    /// Adds the record from a checkpoint.
    pub(crate) fn restore_last_switch(&mut self, key: &Key, record: &Record) -> Result<(), String> {
        match record {
            Record::LastSwitch(switch) if *key == KEY => {
                self.last_switch = Some(LastSwitch::clone(switch));
                Ok(())
            }
            _ => Err("is not the last switch".into()),
        }
    }
}
