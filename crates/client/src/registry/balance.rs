//! Rebalancing: planning and triggering partition moves between workers.

use quorate_core::registry::plan::Plan;
use quorate_proto::{ConvertError, v1};

use crate::{
    call::{Call, Carried, Operation, Read, Write, rpc},
    client::Client,
    registry::plan::part,
};

impl Client {
    /// Returns the plan that [`Client::balance`] would execute now (a dry run).
    pub fn plan_balance(&self) -> Call<PlanBalance> {
        Call::new(self, PlanBalance)
    }

    /// Asks the owners of misplaced partitions to release them, as the leader's automatic balancing
    /// does. Works even if automatic balancing is off, and also moves recently granted partitions.
    /// Returns the plan and the number of release requests. Fails with reason `STALE_PLAN` if the
    /// cluster changed in the meantime.
    pub fn balance(&self) -> Call<Balance> {
        Call::new(self, Balance)
    }
}

/// Plans a rebalance without executing it.
#[derive(Debug, Clone)]
pub struct PlanBalance;

impl Read for PlanBalance {}

impl Operation for PlanBalance {
    type Output = Plan;
    const IS_LONG: bool = true;
    rpc!(
        Read,
        partition_service_client::PartitionServiceClient.plan_balance(PlanBalanceRequest)
            -> PlanBalanceResponse
    );

    fn request(&self, carried: Carried) -> v1::PlanBalanceRequest {
        v1::PlanBalanceRequest { read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::PlanBalanceResponse) -> Result<Plan, ConvertError> {
        part(answer.plan, "plan")
    }
}

/// Rebalances partitions across workers.
#[derive(Debug, Clone)]
pub struct Balance;

/// The result of a rebalance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BalanceOutcome {
    /// The plan. The owners in its first wave were asked to release their partitions.
    pub plan: Plan,
    /// The number of partitions changed.
    pub changed: u32,
}

impl Write for Balance {}

impl Operation for Balance {
    type Output = BalanceOutcome;
    const IS_LONG: bool = true;
    rpc!(
        Write,
        partition_service_client::PartitionServiceClient.balance(BalanceRequest)
            -> BalanceResponse
    );

    fn request(&self, carried: Carried) -> v1::BalanceRequest {
        v1::BalanceRequest { context: carried.context }
    }

    fn read(&self, answer: v1::BalanceResponse) -> Result<BalanceOutcome, ConvertError> {
        Ok(BalanceOutcome { plan: part(answer.plan, "plan")?, changed: answer.changed })
    }
}
