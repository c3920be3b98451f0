//! Chooses a new cluster's id, restore epoch and first revision. Pure, except for the random part of the id.
//!
//! Members that are restored separately must begin with the same state, or they would diverge permanently. So the upper bits
//! of the id are a fingerprint of the backup, the restore epoch and the way in which the first member was restored. Further
//! members follow the id, even if the first had other options, or was restored by an earlier release.

use quorate_core::{
    ClusterId, Identity, RestoreEpoch, Revision, State,
    internal::restore::{BLIND_RAISE, RESTORE_EPOCH_MAX, RestoreNumbers, has_bound_keys},
};

use super::{Choice, RestoreFailure, internal::Source};

/// How a new cluster continues from its source.
#[derive(Debug, Clone, Copy)]
pub(super) struct Beginning {
    pub(super) identity: Identity,
    /// The revision after which it continues.
    pub(super) revision: Revision,
    /// Whether the keys that are bound to sessions stay until those have expired.
    pub(super) keeps_keys: bool,
}

/// The revision at which a cluster continues. The values are bits of the fingerprint.
#[derive(Debug, Clone, Copy)]
enum Numbering {
    /// The backup's, as releases up to 0.6.0 did by default.
    Kept = 0,
    /// A billion later, as they did for etcd's clients.
    RaisedBlindly = 1,
    /// The one that belongs to the restore epoch.
    ByClock = 4,
}

/// The bit of the fingerprint for [`Beginning::keeps_keys`].
const KEEPS_KEYS: u64 = 2;

impl Beginning {
    /// Fails if `choice` does not fit the source, or the clock is too far ahead.
    pub(super) fn of(source: &Source, choice: Choice, now_ms: u64) -> Result<Self, RestoreFailure> {
        let state = &source.state;
        let former_id = state.identity().cluster_id;
        let RestoreNumbers { restore_epoch, revision } = match choice.restore_epoch {
            Some(chosen) => RestoreNumbers::of_epoch(state, chosen),
            None => RestoreNumbers::after(state, now_ms),
        };
        check_epoch(restore_epoch, state.identity().restore_epoch)?;

        let Some(cluster_id) = choice.cluster_id else {
            let keeps_keys = source.options.lease_wait.is_none() && has_bound_keys(state);
            let fingerprint = fingerprint(state, restore_epoch, Numbering::ByClock, keeps_keys);
            let identity = Identity { cluster_id: draw(fingerprint, former_id), restore_epoch };
            return Ok(Self { identity, revision, keeps_keys });
        };

        let raised_blindly = Revision(state.revision().get().saturating_add(BLIND_RAISE));
        for (numbering, revision) in [
            (Numbering::ByClock, revision),
            (Numbering::Kept, state.revision()),
            (Numbering::RaisedBlindly, raised_blindly),
        ] {
            for keeps_keys in [false, true] {
                let fingerprint = fingerprint(state, restore_epoch, numbering, keeps_keys);
                if is_drawn_for(cluster_id, fingerprint) && cluster_id != former_id {
                    let identity = Identity { cluster_id, restore_epoch };
                    return Ok(Self { identity, revision, keeps_keys });
                }
            }
        }
        Err(RestoreFailure::Configuration(format!(
            "cluster id {cluster_id} was not generated for this backup and restore epoch \
             {restore_epoch}: give both as the first restore of the same backup printed them"
        )))
    }
}

fn check_epoch(restore_epoch: RestoreEpoch, former: RestoreEpoch) -> Result<(), RestoreFailure> {
    let smallest = RestoreEpoch(former.get().saturating_add(1));
    if restore_epoch < smallest {
        return Err(RestoreFailure::Configuration(format!(
            "the restore epoch must be at least {smallest}: the backup's is {former}"
        )));
    }
    // Earlier releases accepted higher ones, and their data must still open.
    let highest = RESTORE_EPOCH_MAX.max(smallest);
    if restore_epoch > highest {
        return Err(RestoreFailure::Configuration(format!(
            "the restore epoch, a Unix time in seconds, is {restore_epoch}: it must be at most \
             {highest}, or fencing tokens would overflow"
        )));
    }
    Ok(())
}

/// Returns the upper bits of a new cluster id, which identify the restored state.
fn fingerprint(
    state: &State,
    restore_epoch: RestoreEpoch,
    numbering: Numbering,
    keeps_keys: bool,
) -> u64 {
    // 2^64 / the golden ratio: every bit of both numbers reaches the upper half.
    let mixed = state.hash().0 ^ restore_epoch.get().rotate_left(32);
    fingerprint_of(ClusterId(mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
        ^ numbering as u64
        ^ if keeps_keys { KEEPS_KEYS } else { 0 }
}

/// The bits of a fingerprint that go into a newly generated id.
const FINGERPRINT_BITS: u64 = (1 << 21) - 1;

fn fingerprint_of(id: ClusterId) -> u64 {
    id.get() >> 32
}

/// Whether `id` carries `fingerprint`. The first release generated 64-bit ids with the whole
/// fingerprint.
fn is_drawn_for(id: ClusterId, fingerprint: u64) -> bool {
    [fingerprint, fingerprint & FINGERPRINT_BITS].contains(&fingerprint_of(id))
}

/// Generates an id of 53 bits, the limit of JavaScript's integers.
fn draw(fingerprint: u64, other_than: ClusterId) -> ClusterId {
    loop {
        let random = u64::from(rand::random::<u32>());
        let id = ClusterId((fingerprint & FINGERPRINT_BITS) << 32 | random);
        if id.get() != 0 && id != other_than {
            return id;
        }
    }
}
