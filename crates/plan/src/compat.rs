//! Deprecated names of released items. The modules that had them re-export them from here.

use crate::{
    allocate::{ReclaimedGrant, UngrantedRequest},
    cluster::MoveScope,
};

/// The former name of [`ReclaimedGrant`].
#[deprecated(note = "use `ReclaimedGrant`")]
pub type Reclaimed = ReclaimedGrant;

/// The former name of [`UngrantedRequest`].
#[deprecated(note = "use `UngrantedRequest`")]
pub type Waiting = UngrantedRequest;

/// The former name of [`MoveScope`].
#[deprecated(note = "use `MoveScope`")]
pub type Moves = MoveScope;
