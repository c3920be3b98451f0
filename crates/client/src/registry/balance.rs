//! Rebalancing: planning and triggering partition moves between workers.

use quorate_core::registry::plan::Plan;
use quorate_proto::{convert::nested, rpc::partition};

use crate::{call::Call, client::Client};

impl Client {
    /// Returns the plan that [`Client::balance`] would execute now (a dry run).
    pub fn plan_balance(&self) -> Call<partition::PlanBalance, Plan> {
        Call::read(self, partition::PlanBalance(Default::default()))
            .long()
            .decode(|response| nested(response.plan, "plan"))
    }

    /// Asks the owners of misplaced partitions to release them, as the leader's automatic balancing
    /// does. Works even if automatic balancing is off, and also moves recently granted partitions.
    /// Returns the plan and the number of release requests. Fails with reason `STALE_PLAN` if the
    /// cluster changed in the meantime.
    pub fn balance(&self) -> Call<partition::Balance, BalanceOutcome> {
        Call::write(self, partition::Balance(Default::default())).long().decode(|response| {
            Ok(BalanceOutcome { plan: nested(response.plan, "plan")?, changed: response.changed })
        })
    }
}

/// The result of a rebalance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BalanceOutcome {
    /// The plan. The owners in its first wave were asked to release their partitions.
    pub plan: Plan,
    /// The number of partitions changed.
    pub changed: u32,
}
