//! The round-robin strategy: assigns processes to partitions in turn, in topological order.
//!
//! Invariants: partition sizes differ by at most one, unless processes conflict or new ones join
//! existing partitions, which get them in the order of their sizes; neither shares nor
//! the seed are used. It ignores needs and rates, so it balances only networks of similar
//! processes, and it cuts most of the traffic. It is the baseline for comparing other strategies.

use std::cmp::Reverse;

use crate::partitioning::{
    constrained::{ConstrainedAssigner, PartialAssignment, joined_partitions},
    strategy::{BalanceStrategy, PartitionRequest, StrategyFailure},
    topology::topological_order,
};

/// A baseline strategy that assigns processes to partitions in turn, in topological order. Ignores
/// needs and traffic.
#[derive(Debug, Clone, Copy, Default)]
pub struct RoundRobin;

impl RoundRobin {
    /// The strategy's name in the registry.
    pub const NAME: &'static str = "round-robin";
}

impl BalanceStrategy for RoundRobin {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn assign(&self, request: &PartitionRequest<'_>) -> Result<Vec<u32>, StrategyFailure> {
        let order = topological_order(request.view);
        let mut deal = Deal {
            of_process: vec![0; order.len()],
            members: vec![0; request.partitions as usize],
            turn: 0,
        };
        if request.view.has_conflicts() || joined_partitions(request).is_some() {
            let each = i64::from(request.view.len() / request.partitions.max(1));
            let targets = vec![each; deal.members.len()];
            let deal = ConstrainedAssigner::of(request, order, |_| 1, &targets).assign(&deal)?;
            return Ok(deal.of_process);
        }
        let turns = (0..request.partitions).cycle();
        for (process, partition) in order.into_iter().zip(turns) {
            deal.of_process[process as usize] = partition;
        }
        Ok(deal.of_process)
    }
}

/// The assignment so far.
#[derive(Debug, Clone)]
struct Deal {
    of_process: Vec<u32>,
    members: Vec<u32>,
    /// The partition that is next in turn.
    turn: u32,
}

impl PartialAssignment for Deal {
    type Rank = (Reverse<u32>, Reverse<u32>);

    /// Prefers the partition with the fewest processes, then the next in turn.
    fn rank(&self, _: u32, partition: u32) -> Self::Rank {
        let count = u32::try_from(self.members.len()).unwrap_or(u32::MAX);
        let turns = (partition + count - self.turn) % count.max(1);
        (Reverse(self.members[partition as usize]), Reverse(turns))
    }

    fn fullness(&self, partition: u32) -> i128 {
        self.members[partition as usize].into()
    }

    fn resources(&self) -> usize {
        1
    }

    fn put(&mut self, process: u32, partition: u32) {
        self.of_process[process as usize] = partition;
        self.members[partition as usize] += 1;
        self.turn = (partition + 1) % u32::try_from(self.members.len()).unwrap_or(u32::MAX).max(1);
    }
}
