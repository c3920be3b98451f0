//! The load-based strategy: assigns processes, largest first, to the least loaded partition.
//!
//! A partition's load is measured relative to its share. The strategy balances any needs well, and
//! ignores traffic. A large network compares only a `shortlist` of the partitions.
//!
//! Source: R. Graham, "Bounds on multiprocessing timing anomalies", SIAM J. Appl. Math. 1969
//! (longest processing time first).

use std::cmp::Reverse;

use crate::partitioning::{
    constrained::{ConstrainedAssigner, PartialAssignment},
    loads::{Loads, targets},
    strategy::{BalanceStrategy, PartitionRequest, StrategyFailure},
};

/// A greedy strategy that assigns each process, largest first, to the least loaded partition.
/// Ignores traffic.
#[derive(Debug, Clone, Copy, Default)]
pub struct LoadBased;

impl LoadBased {
    /// The strategy's name in the registry.
    pub const NAME: &'static str = "load-based";
}

impl BalanceStrategy for LoadBased {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn assign(&self, request: &PartitionRequest<'_>) -> Result<Vec<u32>, StrategyFailure> {
        let loads = Loads::of(request.view);
        let largest = |process: u32| loads.of_process(process).iter().copied().max().unwrap_or(0);
        let mut order: Vec<u32> = request.view.numbers().collect();
        order.sort_by_key(|process| (Reverse(largest(*process)), *process));
        let filled = PartitionSums {
            sums: vec![0; request.partitions as usize * loads.resources],
            loads: &loads,
            shares: request.shares,
            members: vec![0; request.partitions as usize],
            empty: request.partitions,
            left: request.view.len(),
            of_process: vec![0; order.len()],
        };
        let targets = targets(request.partitions, request.shares);
        let assigner = ConstrainedAssigner::of(request, order, largest, &targets);
        Ok(assigner.assign(&filled)?.of_process)
    }
}

/// The loads of the partitions while they are filled.
#[derive(Debug, Clone)]
struct PartitionSums<'a> {
    loads: &'a Loads,
    shares: &'a [u32],
    /// Loads by partition, then by resource.
    sums: Vec<i64>,
    members: Vec<u32>,
    /// The number of empty partitions.
    empty: u32,
    /// The number of unassigned processes.
    left: u32,
    of_process: Vec<u32>,
}

impl PartitionSums<'_> {
    fn sums(&self, partition: u32) -> &[i64] {
        &self.sums[partition as usize * self.loads.resources..][..self.loads.resources]
    }

    /// Scales `amount` relative to a partition's share.
    fn relative(&self, amount: i64, partition: u32) -> i128 {
        match self.shares.get(partition as usize) {
            Some(share) => (i128::from(amount) << 32) / i128::from((*share).max(1)),
            None => amount.into(),
        }
    }
}

impl PartialAssignment for PartitionSums<'_> {
    type Rank = (bool, Reverse<i128>, Reverse<i128>, Reverse<u32>);

    /// Prefers the partition with the lowest resulting load. Empty partitions win if all remaining
    /// processes are needed to fill them.
    fn rank(&self, process: u32, partition: u32) -> Self::Rank {
        let members = self.members[partition as usize];
        let needed = self.left <= self.empty && members == 0;
        let loads = self.loads.of_process(process);
        let after = self.sums(partition).iter().zip(loads).map(|(sum, load)| sum + load);
        let after = self.relative(after.max().unwrap_or(0), partition);
        let members = self.relative(members.into(), partition);
        (needed, Reverse(after), Reverse(members), Reverse(partition))
    }

    fn fullness(&self, partition: u32) -> i128 {
        self.relative(self.sums(partition).iter().copied().max().unwrap_or(0), partition)
    }

    fn resources(&self) -> usize {
        self.loads.resources
    }

    fn put(&mut self, process: u32, partition: u32) {
        let start = partition as usize * self.loads.resources;
        let sums = &mut self.sums[start..start + self.loads.resources];
        let loads = self.loads.of_process(process);
        sums.iter_mut().zip(loads).for_each(|(sum, load)| *sum += load);
        self.empty -= u32::from(self.members[partition as usize] == 0);
        self.left -= 1;
        self.members[partition as usize] += 1;
        self.of_process[process as usize] = partition;
    }
}
