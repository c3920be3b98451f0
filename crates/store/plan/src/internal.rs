//! Items that Quorate's own crates share. They are not public API and can change in any release.

pub use crate::cluster::{
    balancing::{
        join::{Joiners, SharePlan, share_with},
        restraints::{
            HOT_PPM, Restrained, Restraints, is_tolerated, rebalance_within, relative_loads,
            without_reported_loads,
        },
    },
    explanations::{
        describe::{DescribedHold, describe_holds, describe_holds_within},
        explain::explain_with_reason,
        reasons::{Inquiry, Reason, ReasonCause, Reasons, unowned::Unowned},
        risks::{plan_without, risks},
    },
    holds::{Cause, Held, Holds, MassLoss},
    moves::{
        gate::{Blocked, Gate},
        operations::{
            Operation, Step, may_have_operations, operations, operations_in, scopes_with_operations,
        },
    },
    placement::{
        fair_share::WorkerLoads,
        links::is_outage,
        place::grant_within,
        rank::successors,
        standby_ledger::StandbyLedger,
        standbys::{StandbyPlan, place_standbys},
    },
    policy::PLACEMENT_SETTINGS,
    view::{
        fleet_views::FleetViews,
        scopes::{Scope, Scopes},
        selection::Selection,
    },
};
pub use crate::pools::{Excess, PoolDecision, PoolQueue, Wait, describe_waits, place_together};
