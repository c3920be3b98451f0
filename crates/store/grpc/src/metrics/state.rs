//! Metrics read from the coordinator's status and state at scrape time.
//!
//! Invariants: label cardinality is bounded. Networks and pools beyond the first by name are summed
//! under one label, resources beyond the first are omitted, and the omitted ones are counted.
//! The partitions of sets are counted from indexes. Values that need a scan of the networks' partitions or of loads are recomputed only if the state has changed, and at
//! most once per [`FRESH_FOR`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use prometheus::{
    core::{Collector, Desc},
    proto::MetricFamily,
};
use quorate_control::{
    activity::{PanicPlace, Panics},
    coordinator::Coordinator,
};
use quorate_core::{
    Connection, ConnectionState, ConnectionStatus, Link, LinkState, Load, LoadId, Name, Network,
    OwnerState, Partition, PartitionState, PartitionStatus, Resources, Revision, State, Worker,
    WorkerState,
    internal::{
        shard_set::{self, SHARDS, ShardSet, former::in_shards},
        unsettled,
    },
};
use quorate_replica::{
    config::Metrics as Limits,
    outcome::{Role, Status},
};

use super::{
    controllers,
    family::{counter, counters, desc, float, gauge, gauge_sample, gauges},
    health, lag, peers,
    pools::Pools,
    prefixes, quotas,
    sampled::Sampled,
};
use crate::observed::observed;

/// The label of aggregated series. It is not a valid name, so it cannot collide with one.
pub(super) const OTHERS: &str = "(others)";
const PPM: u64 = 1_000_000;
const FRESH_FOR: Duration = Duration::from_secs(1);
const TERM: (&str, &str) = ("quorate_term", "Raft term.");

/// Exports a coordinator's status and state.
pub struct StateCollector {
    coordinator: Coordinator,
    limits: Limits,
    desc: Desc,
    seen: Mutex<Seen>,
    prefixes: Sampled<Vec<MetricFamily>>,
}

/// The tally cached from an earlier scrape.
#[derive(Default)]
struct Seen {
    tally: Option<(Instant, Revision, Totals)>,
}

impl StateCollector {
    /// Creates a collector for `coordinator` with these cardinality limits.
    #[must_use]
    pub fn new(coordinator: Coordinator, limits: Limits) -> Self {
        Self {
            coordinator,
            limits,
            desc: desc(TERM.0, TERM.1),
            seen: Mutex::default(),
            prefixes: Sampled::default(),
        }
    }
}

impl Collector for StateCollector {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let view = self.coordinator.view();
        let in_contact = *self.coordinator.in_contact().borrow();
        let mut families = consensus(&self.coordinator.status(), in_contact);
        families.push(gauge(
            "quorate_applied_index",
            "Index of the last applied log entry.",
            float(view.index.get()),
        ));
        families.extend(store(&view.state));
        families.extend(quotas::families(&view.state));
        families.extend(lag::families(&view.state));
        families.extend(peers::families(self.coordinator.store()));
        let scanned = view.clone();
        families.extend(self.prefixes.get(move || prefixes::families(&scanned.state)));
        families.push(counter(
            "quorate_sessions_expired_total",
            "Sessions that this coordinator expired as the leader because their keep-alives \
             stopped.",
            self.coordinator.sessions_expired(),
        ));
        families.push(counter(
            "quorate_session_keep_alive_batches_total",
            "Batches of keep-alives that this coordinator served as the leader.",
            self.coordinator.keep_alive_batches(),
        ));
        families.extend(controllers::families(self.coordinator.activity()));
        families.push(panics(self.coordinator.panics()));
        let counts = self.coordinator.health_activity().counts();
        families.extend(health::families(&counts));
        families.push(health::alerts(&view.state, &counts));
        families.extend(self.seen.lock().tally(&view.state, &self.limits).families());
        families
    }
}

impl Seen {
    fn tally(&mut self, state: &State, limits: &Limits) -> &Totals {
        let revision = state.revision();
        let fresh = self
            .tally
            .as_ref()
            .is_some_and(|(at, seen, _)| *seen == revision || at.elapsed() < FRESH_FOR);
        if !fresh {
            self.tally = None;
        }
        let (.., tally) =
            self.tally.get_or_insert_with(|| (Instant::now(), revision, Totals::of(state, limits)));
        tally
    }
}

fn panics(panics: &Panics) -> MetricFamily {
    let labels = PanicPlace::ALL.map(|place| [("ended", place.as_str())]);
    let counts = PanicPlace::ALL.map(|place| panics.count(place));
    counters(
        "quorate_panics_total",
        "Panics that were contained to one call, connection, plan or health check.",
        labels.iter().map(<[_; 1]>::as_slice).zip(counts),
    )
}

fn consensus(status: &Status, in_contact: bool) -> Vec<MetricFamily> {
    let role = |name, is| gauge_sample(&[("role", name)], f64::from(u8::from(status.role == is)));
    vec![
        gauge(TERM.0, TERM.1, float(status.term.get())),
        gauges(
            "quorate_role",
            "1 for the role that this coordinator has.",
            vec![
                role("leader", Role::Leader),
                role("follower", Role::Follower),
                role("candidate", Role::Candidate),
                role("learner", Role::Learner),
            ],
        ),
        gauge(
            "quorate_leader_id",
            "Id of the leader that this coordinator knows. 0: none.",
            status.leader.map_or(0.0, |leader| float(leader.get())),
        ),
        gauge(
            "quorate_in_contact",
            "1 while this coordinator is in contact with a leader that has a quorum, otherwise 0.",
            f64::from(u8::from(in_contact)),
        ),
        gauge(
            "quorate_last_log_index",
            "Index of the last entry in the log.",
            float(status.last_log_index.get()),
        ),
        gauge(
            "quorate_committed_index",
            "Index of the last log entry that is known to be committed.",
            float(status.committed_index.get()),
        ),
        gauge(
            "quorate_checkpoint_index",
            "Index of the last log entry in the newest checkpoint.",
            float(status.checkpoint_index.get()),
        ),
        gauge(
            "quorate_proposals_waiting",
            "Commands that wait to be added to the log.",
            float(u64::try_from(status.proposals_waiting).unwrap_or(u64::MAX)),
        ),
    ]
}

fn store(state: &State) -> Vec<MetricFamily> {
    let history = state.history();
    let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    vec![
        counter("quorate_revision", "Revision of the last change.", state.revision().get()),
        gauge("quorate_records", "Number of records.", float(count(state.len()))),
        gauge("quorate_sessions", "Live sessions.", float(count(state.sessions().len()))),
        gauge(
            "quorate_history_oldest_revision",
            "Oldest revision in the history, at which a watch can start.",
            float(history.oldest().get()),
        ),
        gauge(
            "quorate_history_bytes",
            "Size of the history of changes, in bytes.",
            float(history.bytes()),
        ),
        gauge(
            "quorate_history_revisions",
            "Number of revisions in the history.",
            float(count(history.len())),
        ),
    ]
}

/// Aggregates over all partitions, connections, workers and pools.
#[derive(Debug, Default)]
struct Totals {
    networks: BTreeMap<String, PerNetwork>,
    workers: BTreeMap<WorkerState, u64>,
    links: BTreeMap<LinkState, u64>,
    demand: Resources,
    /// The declared needs times the reported loads.
    observed: Resources,
    capacity: Resources,
    /// The resources of `demand` and `capacity` that are exported.
    resources: BTreeSet<Name>,
    pools: Pools,
    /// Number of networks without series of their own.
    networks_left_out: u64,
    /// Number of partition and worker resources without series.
    resources_left_out: u64,
}

#[derive(Debug, Default)]
struct PerNetwork {
    partitions: u64,
    states: BTreeMap<PartitionState, u64>,
    /// An owned partition without a status record counts as served.
    statuses: BTreeMap<OwnerState, u64>,
    load_ppm_sum: u64,
    load_ppm_max: u64,
    /// The loads that owners have reported, in parts per million.
    observed: Vec<u64>,
    /// Connection counts by state. `None` is pending.
    connections: BTreeMap<Option<ConnectionState>, u64>,
}

impl Totals {
    fn of(state: &State, limits: &Limits) -> Self {
        let mut tally = Self { pools: Pools::of(state, limits), ..Self::default() };
        for name in shard_set::names(state) {
            if tally.networks.len() < limits.networks_max {
                tally.networks.insert(name.to_string(), PerNetwork::default());
            } else {
                tally.networks_left_out += 1;
            }
        }

        let sets: BTreeSet<Name> = ShardSet::all(state).into_iter().map(|set| set.name).collect();
        for (name, _) in state.all::<Network>().filter(|(name, _)| !sets.contains(name)) {
            tally.partitions_of_network(state, &name);
        }
        tally.partitions_of_sets(state, &sets);
        tally.unsettled_partitions(state);
        tally.connections(state);
        tally.workers(state);
        tally.choose_resources(limits.resources_max);
        tally
    }

    /// Counts partitions as if all were assigned and served. `unsettled_partitions` corrects that.
    fn count_as_served(&mut self, name: &Name, count: u64) {
        let network = self.network(name.as_str());
        network.partitions += count;
        *network.states.entry(PartitionState::Assigned).or_default() += count;
        *network.statuses.entry(OwnerState::Serving).or_default() += count;
    }

    fn partitions_of_network(&mut self, state: &State, name: &Name) {
        self.count_as_served(name, state.partitions_in(name).into());
        for (id, partition) in state.all_in::<Partition>(name) {
            let network = self.network(name.as_str());
            network.load_ppm_sum += partition.load_ppm;
            network.load_ppm_max = network.load_ppm_max.max(partition.load_ppm);
            if let Some((load_ppm, usage)) = observed(state, &id, partition) {
                network.observed.push(load_ppm);
                self.observed.add(&usage, 1);
            }
            self.demand.add(&partition.demand, 1);
        }
    }

    /// Each partition of a set needs one shard, whichever way the set is stored.
    fn partitions_of_sets(&mut self, state: &State, sets: &BTreeSet<Name>) {
        let mut needed = 0;
        for name in sets {
            let count = u64::from(state.partitions_in(name));
            let Some(share_ppm) = PPM.checked_div(count) else { continue };
            self.count_as_served(name, count);
            let network = self.network(name.as_str());
            network.load_ppm_sum += share_ppm * count;
            network.load_ppm_max = network.load_ppm_max.max(share_ppm);
            needed += count;
        }

        for (id, load) in state.all::<Load>() {
            if let LoadId::Partition(id) = id
                && sets.contains(&id.network)
            {
                self.network(id.network.as_str()).observed.push(load.load_ppm);
            }
        }

        let shards = Name::new(SHARDS).expect("the constant is a valid name");
        self.demand.add(&Resources::from_iter([(shards, needed)]), 1);
    }

    fn unsettled_partitions(&mut self, state: &State) {
        for (key, _, partition) in unsettled::<Partition>(state) {
            let Some(id) = key.as_partition() else { continue };
            if partition.state == PartitionState::Deleted {
                self.count_as_served(&id.network, 1);
            }
            let network = self.network(id.network.as_str());
            network.states.entry(PartitionState::Assigned).and_modify(|count| *count -= 1);
            *network.states.entry(partition.state).or_default() += 1;
            if partition.owner.is_none() {
                network.statuses.entry(OwnerState::Serving).and_modify(|count| *count -= 1);
            }
        }

        let statuses = unsettled::<PartitionStatus>(state);
        for (key, _, status) in statuses.filter(|(.., it)| it.state != OwnerState::Serving) {
            let Some(id) = key.id::<PartitionStatus>() else { continue };
            let counts = &mut self.network(id.network.as_str()).statuses;
            *counts.entry(status.state).or_default() += 1;
            if status.state == OwnerState::Loading {
                counts.entry(OwnerState::Serving).and_modify(|it| *it = it.saturating_sub(1));
            }
        }
    }

    fn connections(&mut self, state: &State) {
        for (id, _) in state.all::<Connection>() {
            *self.network(id.network.as_str()).connections.entry(None).or_default() += 1;
        }
        for (id, status) in state.all::<ConnectionStatus>() {
            let counts = &mut self.network(id.network.as_str()).connections;
            counts.entry(None).and_modify(|pending| *pending = pending.saturating_sub(1));
            *counts.entry(Some(status.state)).or_default() += 1;
        }
        for (_, link) in state.all::<Link>().filter(|(id, _)| !id.is_local()) {
            *self.links.entry(link.state()).or_default() += 1;
        }
    }

    fn workers(&mut self, state: &State) {
        for (_, worker) in state.all::<Worker>() {
            *self.workers.entry(worker.state).or_default() += 1;
            // A worker that is down contributes no capacity.
            if worker.state == WorkerState::Down {
                continue;
            }
            if shard_set::set_of(worker).is_some() {
                let amounts = worker.capacity.iter().map(|(name, amount)| in_shards(name, amount));
                self.capacity.add(&amounts.collect(), 1);
            } else {
                self.capacity.add(&worker.capacity, 1);
            }
        }
    }

    /// Picks the resources to export, the same ones for demand and capacity.
    fn choose_resources(&mut self, max: usize) {
        let all: BTreeSet<&Name> =
            self.demand.iter().chain(self.capacity.iter()).map(|(name, _)| name).collect();
        self.resources_left_out = all.len().saturating_sub(max) as u64;
        self.resources = all.into_iter().take(max).cloned().collect();
    }

    fn network(&mut self, name: &str) -> &mut PerNetwork {
        let name = if self.networks.contains_key(name) { name } else { OTHERS };
        self.networks.entry(name.to_owned()).or_default()
    }

    fn families(&self) -> Vec<MetricFamily> {
        let each = |sample: &dyn Fn(&str, &PerNetwork) -> Vec<prometheus::proto::Metric>| {
            self.networks.iter().flat_map(|(name, network)| sample(name, network)).collect()
        };
        let partitions = each(&|name, network| {
            let sample = |state: PartitionState| {
                let count = network.states.get(&state).copied().unwrap_or(0);
                gauge_sample(&[("network", name), ("state", state.as_str())], float(count))
            };
            PartitionState::ALL.map(sample).to_vec()
        });
        let workers = WorkerState::ALL.map(|state| {
            let count = self.workers.get(&state).copied().unwrap_or(0);
            gauge_sample(&[("state", state.as_str())], float(count))
        });
        let load = each(&|name, network| {
            let mean = network.load_ppm_sum.checked_div(network.partitions).unwrap_or(0);
            let sample = |stat, ppm| {
                gauge_sample(&[("network", name), ("stat", stat)], float(ppm) / 1_000_000.0)
            };
            vec![sample("max", network.load_ppm_max), sample("mean", mean)]
        });
        let observed = each(&|name, PerNetwork { observed, .. }| {
            let sum = observed.iter().copied().fold(0, u64::saturating_add);
            let stats = [
                ("max", observed.iter().copied().max()),
                ("mean", sum.checked_div(observed.len() as u64)),
            ];
            let sample = |(stat, ppm): (_, Option<u64>)| {
                Some(gauge_sample(&[("network", name), ("stat", stat)], float(ppm?) / 1_000_000.0))
            };
            stats.into_iter().filter_map(sample).collect()
        });
        let connections = each(&|name, network| {
            let sample = |state: Option<ConnectionState>| {
                let count = network.connections.get(&state).copied().unwrap_or(0);
                let state = state.map_or("pending", ConnectionState::as_str);
                gauge_sample(&[("network", name), ("state", state)], float(count))
            };
            // Only the connections of sets can be unknown.
            let states =
                ConnectionState::ALL.into_iter().filter(|it| *it != ConnectionState::Unknown);
            [None].into_iter().chain(states.map(Some)).map(sample).collect()
        });
        [
            gauges("quorate_partitions", "Partitions by network and state.", partitions),
            self.statuses(),
            self.links(),
            gauges("quorate_workers", "Workers by state.", workers.to_vec()),
            gauges(
                "quorate_partition_load",
                "Largest and mean declared load of a network's partitions, as a share of the network's demand.",
                load,
            ),
            gauges(
                "quorate_partition_observed_load",
                "Largest and mean load that the owners of a network's partitions have reported; 1 is fully busy, and a shard set has its own unit.",
                observed,
            ),
            gauges("quorate_connection_status", "Connections by network and state.", connections),
        ].into_iter().chain(self.resource_families()).collect()
    }

    fn links(&self) -> MetricFamily {
        let samples = LinkState::ALL.map(|state| {
            let count = self.links.get(&state).copied().unwrap_or(0);
            gauge_sample(&[("state", state.as_str())], float(count))
        });
        gauges("quorate_links", "Links between two workers, by state.", samples.to_vec())
    }

    fn statuses(&self) -> MetricFamily {
        let samples = self.networks.iter().flat_map(|(name, network)| {
            OwnerState::ALL.map(|status| {
                let count = network.statuses.get(&status).copied().unwrap_or(0);
                let labels = [("network", name.as_str()), ("status", status.as_str())];
                gauge_sample(&labels, float(count))
            })
        });
        gauges(
            "quorate_partition_status",
            "Partitions that are served, are loading, or have failed, by network.",
            samples.collect(),
        )
    }

    fn resource_families(&self) -> Vec<MetricFamily> {
        let amounts = |resources: &Resources| -> Vec<_> {
            let sample = |(name, amount): (&quorate_core::Name, u64)| {
                gauge_sample(&[("resource", name.as_str())], float(amount))
            };
            resources
                .iter()
                .filter(|(name, _)| self.resources.contains(*name))
                .map(sample)
                .collect()
        };
        vec![
            gauges(
                "quorate_resource_observed_usage",
                "What all partitions need times their reported loads, in the unit of the resource.",
                amounts(&self.observed),
            ),
            gauges(
                "quorate_resource_usage",
                "Resources in use, in the unit of the resource: what is granted of a pool or, without a \
                 pool, what all partitions need.",
                [amounts(&self.demand), self.pools.usage()].concat(),
            ),
            gauges(
                "quorate_resource_capacity",
                "Capacity, in the unit of the resource: of a pool or, without a pool, of all workers that \
                 are not down.",
                [amounts(&self.capacity), self.pools.capacity()].concat(),
            ),
            gauges(
                "quorate_allocations",
                "Allocations by pool and state.",
                self.pools.allocations(),
            ),
            gauges(
                "quorate_tenant_usage",
                "Resources that are granted to a tenant of a pool, in the unit of the resource.",
                self.pools.tenants.usage(),
            ),
            gauges(
                "quorate_tenant_waiting",
                "Waiting allocations by pool and tenant.",
                self.pools.tenants.waiting(),
            ),
            gauges(
                "quorate_tenant_waiting_since_seconds",
                "When a tenant's oldest waiting allocation began to wait, in seconds since the Unix epoch.",
                self.pools.tenants.waiting_since(),
            ),
            self.left_out(),
        ]
    }

    fn left_out(&self) -> MetricFamily {
        let left_out = [
            ("networks", self.networks_left_out),
            ("pools", self.pools.left_out),
            ("pool_resources", self.pools.resources_left_out),
            ("resources", self.resources_left_out),
        ];
        let sample = |(what, count)| gauge_sample(&[("what", what)], float(count));
        gauges(
            "quorate_metrics_left_out",
            "Networks and pools that are aggregated as (others), and resources that are not \
             shown, because of the limits in the section [metrics] of the configuration.",
            left_out.map(sample).to_vec(),
        )
    }
}

/// Returns the tally's metrics with default limits, bypassing the cache.
#[cfg(test)]
pub(super) fn tally_families(state: &State) -> Vec<MetricFamily> {
    tally_within(state, &Limits::default())
}

/// Like `tally_families`, with the given limits.
#[cfg(test)]
pub(super) fn tally_within(state: &State, limits: &Limits) -> Vec<MetricFamily> {
    Totals::of(state, limits).families()
}
