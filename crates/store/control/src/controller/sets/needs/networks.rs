//! Networks that take resources from a pool, as a whole.

use std::collections::BTreeMap;

use quorate_core::{
    ApplyNetwork, Command, Key, Owner, RegisterWorker, Resources,
    fixtures::{chain, create_named_set, name, open_session, resources},
};
use quorate_plan::Strategies;

use super::super::Cluster;
use crate::network::{dry_run, pool_warning};

/// A network with a partition for each of these needs.
fn network(cluster: &Cluster, text: &str, needs: &[Resources]) -> ApplyNetwork {
    let mut command = chain(text, u32::try_from(needs.len()).unwrap());
    for (process, needs) in command.spec.processes.iter_mut().zip(needs) {
        process.needs = needs.clone();
    }
    command.spec.policy.pool = Some(name("p"));
    command.spec.policy.tenant = Some(name("team"));
    command.basis = cluster.state.get(&Key::network(&name(text))).map(|record| record.modified);
    command
}

fn needs(cpu: u64, licences: u64) -> Resources {
    resources([("cpu", cpu), ("licence", licences)])
}

impl Cluster {
    fn apply_network(&mut self, text: &str, needs: &[Resources]) {
        self.submit(Command::ApplyNetwork(network(self, text, needs)));
    }

    fn start_worker(&mut self, worker: &str, cpu: u64) -> Owner {
        let session = open_session(&mut self.state, worker);
        self.submit(Command::RegisterWorker(RegisterWorker {
            name: name(worker),
            session,
            address: "127.0.0.1:1".into(),
            capacity: resources([("cpu", cpu)]),
            labels: BTreeMap::new(),
        }));
        Owner { worker: name(worker), session }
    }
}

#[test]
fn a_network_is_assigned_and_preempted_whole_with_the_partitions_that_need_no_licence() {
    let mut cluster = Cluster::with_pool(2);
    cluster.start_worker("w", 9);
    let earlier = cluster.queue_job("team", 1);
    cluster.apply_network("n", &[needs(1, 0), needs(1, 1), needs(1, 1)]);
    assert_eq!(cluster.run(5), []);
    assert_eq!(cluster.licences_in_use(), 1);
    let text = "its network waits for 2 licence from pool p, which has too little licence free";
    assert_eq!(cluster.hold("n/0"), ("pool", text.to_owned()));

    cluster.expire(earlier.session);
    assert_eq!(cluster.run(3).len(), 3);

    let job = cluster.queue_job("vip", 1);
    assert_eq!(cluster.run(5), []);
    assert!(cluster.runs(&job));
    assert_eq!(cluster.counts(), [0]);
    assert_eq!(cluster.licences_in_use(), 1);
    cluster.assert_at_rest();
}

#[test]
fn of_two_networks_that_the_workers_cannot_both_take_one_runs_and_the_other_holds_nothing() {
    let mut cluster = Cluster::with_pool(4);
    cluster.start_worker("w", 3);
    cluster.apply_network("first", &[needs(1, 1), needs(1, 1)]);
    cluster.apply_network("second", &[needs(1, 1), needs(1, 1)]);
    cluster.run(5);
    assert_eq!(cluster.owned(), ["first/0", "first/1"]);
    assert_eq!(cluster.licences_in_use(), 2);
    assert_eq!(cluster.hold("second/0").0, "worker");
    cluster.assert_at_rest();
}

#[test]
fn a_network_keeps_its_grants_through_a_failover_and_returns_all_if_a_partition_has_no_worker() {
    let mut cluster = Cluster::with_pool(2);
    let first = cluster.start_worker("a", 1);
    let second = cluster.start_worker("b", 1);
    cluster.apply_network("n", &[needs(1, 1), needs(1, 1)]);
    cluster.run(5);
    let job = cluster.queue_job("team", 1);

    cluster.start_worker("c", 1);
    cluster.expire(first.session);
    assert_eq!(cluster.run(15).len(), 1);
    assert!(!cluster.runs(&job));

    cluster.expire(second.session);
    assert_eq!(cluster.run(5), []);
    assert_eq!(cluster.counts(), [0, 0, 0]);
    assert!(cluster.runs(&job));
    cluster.assert_at_rest();
}

#[test]
fn a_network_that_fits_only_tightly_is_assigned() {
    let mut cluster = Cluster::with_pool(5);
    cluster.start_worker("a", 6);
    cluster.start_worker("b", 6);
    cluster.apply_network("n", &[3, 3, 2, 2, 2].map(|cpu| needs(cpu, 1)));
    assert_eq!(cluster.run(5).len(), 5);
    cluster.assert_at_rest();
}

#[test]
fn a_network_that_outgrows_its_pool_holds_nothing_and_says_so() {
    let mut cluster = Cluster::with_pool(2);
    cluster.start_worker("w", 9);
    cluster.apply_network("n", &[needs(1, 1), needs(1, 1)]);
    assert_eq!(cluster.run(5).len(), 2);

    cluster.apply_network("n", &[needs(1, 1), needs(1, 1), needs(1, 1)]);
    assert_eq!(cluster.run(5), []);
    assert_eq!(cluster.licences_in_use(), 0);
    let text = "its network can never fit pool p: it needs 3 licence, and the pool has only 2";
    assert_eq!(cluster.hold("n/0"), ("pool", text.to_owned()));
    cluster.assert_at_rest();

    cluster.set_licences(3);
    assert_eq!(cluster.run(5).len(), 3);
}

#[test]
fn a_plan_and_an_apply_say_what_the_pool_lacks_and_a_plan_shows_no_other_set() {
    let mut cluster = Cluster::licensed(2, 3);
    create_named_set(&mut cluster.state, "unserved", 2);
    cluster.start_worker("w", 9);
    cluster.run(2);

    let outcome = |needs: &[Resources]| {
        let mut spec = network(&cluster, "n", needs).spec;
        spec.policy.strategy = name("round-robin");
        let warning = pool_warning(&cluster.state, &name("n"), &spec, None);
        let run = dry_run(&cluster.state, &Strategies::builtin(), &name("n"), spec, None).unwrap();
        let placement = run.plan.placement;
        let rejected = placement.rejected.iter().map(|row| row.blocked.to_string());
        (warning.unwrap_or_default(), placement.moves().count(), rejected.collect::<Vec<_>>())
    };
    assert_eq!(outcome(&[needs(1, 1), needs(1, 1)]), (String::new(), 2, vec![]));

    let excess = "it needs 3 licence, and the pool has only 2";
    let warning = format!("the network can never fit pool p, so it will not run: {excess}");
    let row = format!("the network can never fit pool p: {excess}");
    assert_eq!(outcome(&[needs(1, 1), needs(1, 2)]), (warning, 0, vec![row; 2]));

    let warning = "the network takes nothing from pool p, which has no license".to_owned();
    assert_eq!(outcome(&[resources([("license", 1)])]), (warning, 1, vec![]));
}
