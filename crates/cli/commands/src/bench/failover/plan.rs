//! The fixture of the failover benchmark: names, the networks' demands and the workers' capacity.
//!
//! Invariants: the same parameters produce the same networks. If at most 25% of the workers are
//! lost, the survivors have at least 1.5 times the capacity that all partitions need.

use anyhow::Result;
use quorate_client::WorkerProfile;
use quorate_core::registry::component::{COMPONENT_VALUE, component_label};
use quorate_core::{
    ConnectionPolicy, Name, NetworkSpec, PartitionPolicy, Process, ProcessEdge, Resources,
};

/// The maximum number of partitions per network.
const NETWORK_PARTITIONS_MAX: u32 = 10_000;
/// A placeholder address without a listener, since these workers run nothing.
const ADDRESS: &str = "localhost:1";
/// The ratio of the workers' total capacity to the partitions' total demand.
const SPARE: u64 = 2;

/// The networks and workers that a run creates, under names unique to the run.
#[derive(Debug)]
pub(super) struct Plan {
    /// The prefix of all names.
    run: String,
    /// Every network's name and specification.
    pub(super) networks: Vec<(Name, NetworkSpec)>,
    /// The profile that each worker registers with.
    pub(super) profile: WorkerProfile,
}

impl Plan {
    /// Plans a run with the given numbers of workers and partitions.
    pub(super) fn new(run: String, workers: u32, partitions: u32) -> Result<Self> {
        let count = partitions.div_ceil(NETWORK_PARTITIONS_MAX);
        let mut networks = Vec::new();
        for number in 0..count {
            let size = (partitions - number * NETWORK_PARTITIONS_MAX).min(NETWORK_PARTITIONS_MAX);
            networks.push((Name::new(&format!("{run}-{number}"))?, network(size)?));
        }
        let mut needed = Resources::default();
        for process in networks.iter().flat_map(|(_, spec)| &spec.processes) {
            needed.add(&process.needs, 1);
        }
        let mut capacity = Resources::default();
        for (name, amount) in needed.iter() {
            capacity.set(name.clone(), (SPARE * amount).div_ceil(u64::from(workers)));
        }
        // The workers run nothing, so they must not get the partitions of real networks.
        let labels = [(component_label(COMPONENT), COMPONENT_VALUE.to_owned())].into();
        let profile = WorkerProfile { address: ADDRESS.into(), capacity, labels }
            .serving(networks.iter().map(|(name, _)| name));
        Ok(Self { run, networks, profile })
    }

    pub(super) fn worker(&self, number: u32) -> Result<Name> {
        Ok(Name::new(&format!("{}-w{number}", self.run))?)
    }
}

/// No real worker declares it.
const COMPONENT: &str = "bench";

/// Builds a chain of `size` processes, with one partition per process.
fn network(size: u32) -> Result<NetworkSpec> {
    let id = |number: u32| Name::new(&format!("p{number:05}"));
    let mut processes = Vec::new();
    let mut connections = Vec::new();
    for number in 0..size {
        let mut process = Process::new(id(number)?, COMPONENT);
        // Pseudo-random sizes from 100 to 300.
        let size = 100 + u64::from(number.wrapping_mul(0x9e37_79b9) >> 24) * 200 / 255;
        process.needs.set(Name::new(Resources::CPU_MILLIS)?, size);
        process.needs.set(Name::new(Resources::MEMORY_BYTES)?, size << 20);
        processes.push(process);
        if number > 0 {
            connections.push(ProcessEdge { from: id(number - 1)?, to: id(number)?, rate: 1 << 20 });
        }
    }
    let policy = PartitionPolicy {
        partitions: size,
        strategy: Name::new("round-robin")?,
        ..PartitionPolicy::default()
    };
    Ok(NetworkSpec { processes, connections, policy, connection: ConnectionPolicy::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_created_has_the_numbers_asked_for() {
        let plan = Plan::new("bench-1".into(), 100, 25_000).unwrap();
        let sizes: Vec<_> = plan.networks.iter().map(|(_, spec)| spec.policy.partitions).collect();
        assert_eq!(sizes, [10_000, 10_000, 5_000]);
        assert_eq!(plan.worker(7).unwrap().as_str(), "bench-1-w7");
        let cpu = Name::new(Resources::CPU_MILLIS).unwrap();
        let needs = plan.networks.iter().flat_map(|(_, spec)| &spec.processes);
        let needed: u64 = needs.map(|process| process.needs.get(&cpu)).sum();
        assert!((100 * 25_000..=300 * 25_000).contains(&needed));
        assert!(plan.profile.capacity.get(&cpu) * 75 >= needed * 3 / 2);
    }
}
