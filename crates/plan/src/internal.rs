//! Items that Quorate's own crates share. They are not public API and can change in any release.

pub use crate::cluster::{
    describe::{DescribedHold, describe_holds},
    fleet_views::FleetViews,
    gate::{Blocked, Gate},
    holds::{Cause, Held, Holds, MassLoss},
    join::{Joiners, share_with},
    lag::Lag,
    links::is_outage,
    operations::{Operation, Step, may_have_operations, operations},
    place::grant_within,
    rank::successors,
    restraints::{Restrained, Restraints, rebalance_within, relative_loads},
    risks::{plan_without, risks},
    standbys::{StandbyPlan, place_standbys},
};
pub use crate::pools::{PoolDecision, PoolQueue, Wait, describe_waits};
