//! Placement of connected sets under directed failures of links.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, ConnectionObservation, EdgeEnd, EdgeId, Name, Partition, PeerReport, Reply,
    fixtures::{create_named_set, name, partition},
    internal::{
        link::{LinkCommand, broken, hosts, sort_peer_reports, troubled},
        policy::PolicyCommand,
        shard_set::{ShardSet, WorkerOptions},
    },
};
use quorate_plan::internal::describe_holds;

use super::{agent::Agent, world::World};

/// The set `a` sends to the set `b`. Their workers are `a.0`, `b.0` and so on.
struct Tiers {
    world: World,
    cut: BTreeSet<(Name, Name)>,
}

/// The size of one set.
struct Tier {
    workers: u32,
    partitions: u32,
}

const LARGE: Tier = Tier { workers: 3, partitions: 24 };
const SMALL: Tier = Tier { workers: 3, partitions: 9 };

impl Tiers {
    fn new(senders: &Tier, receivers: &Tier, edge: [&str; 2]) -> Self {
        let mut world = World::new();
        let open = Command::OpenSession { ttl_ms: 10_000, label: String::new() };
        let Reply::OpenSession { id: session, .. } = world.apply(open) else {
            panic!("no session")
        };
        for (set, tier) in [("a", senders), ("b", receivers)] {
            create_named_set(&mut world.state, set, tier.partitions);
            let found = ShardSet::find(&world.state, &name(set)).unwrap();
            let labels =
                found.registration("h:1", &WorkerOptions::default(), session).unwrap().labels;
            for number in 0..tier.workers {
                world.add(
                    &format!("{set}.{number}"),
                    Agent { labels: labels.clone(), ..Agent::default() },
                );
            }
        }
        let [from, to] = edge.map(|end| EdgeEnd::parse(end).unwrap());
        world.apply(Command::Link(LinkCommand::Connect(EdgeId::new(from, to))));

        let mut tiers = Self { world, cut: BTreeSet::new() };
        tiers.run(6_000);
        tiers
    }

    /// Lets time pass while each sender reports on all receivers once a second. Returns the number of grants.
    fn run(&mut self, time_ms: u64) -> usize {
        let mut grants = 0;
        for _ in 0..time_ms / 1_000 {
            grants += self.world.run(1_000);
            let state = self.world.state.clone();
            for sender in hosts(&state, &EdgeEnd::Set(name("a"))) {
                let mut reports = Vec::new();
                for (id, partition) in state.all_in::<Partition>(&name("b")) {
                    let Some((owner, epoch)) = partition.owner.as_ref().zip(partition.epoch) else {
                        continue;
                    };
                    let is_cut = self.cut.contains(&(sender.clone(), owner.worker.clone()));
                    let seen = if is_cut { broken("cut") } else { ConnectionObservation::Up };
                    reports.push(PeerReport::new(id, epoch.token(), seen));
                }
                let session = state.worker(sender).unwrap().session.unwrap();
                let news = sort_peer_reports(&state, session, &reports).unwrap().news;
                if !news.is_empty() {
                    self.world.apply(Command::Link(LinkCommand::ReportPeers(session, news)));
                }
            }
        }
        grants
    }

    /// Returns how many partitions each worker owns, in the order of their names.
    fn counts(&self) -> Vec<usize> {
        self.world.agents.keys().map(|worker| self.world.owned_by(worker.as_str()).len()).collect()
    }

    fn owner(&self, id: &str) -> Name {
        self.world.owners()[&partition(id)].clone().unwrap()
    }

    fn explains(&self, id: &str) -> String {
        let holds = describe_holds(&self.world.state, self.world.now_ms, |it| *it == partition(id));
        holds.into_iter().filter(|hold| hold.policy == "link").map(|hold| hold.text).collect()
    }
}

#[test]
fn only_the_smaller_end_of_a_dead_link_is_emptied_and_it_is_tried_again_after_an_hour() {
    for (senders, receivers, emptied) in [(&LARGE, &SMALL, "b.1"), (&SMALL, &LARGE, "a.0")] {
        let mut tiers = Tiers::new(senders, receivers, ["a", "b"]);
        let moved = tiers.world.owned_by(emptied)[0].to_string();
        tiers.cut.insert((name("a.0"), name("b.1")));
        assert_eq!((tiers.run(15_000), tiers.run(100_000)), (0, 3));
        assert_eq!(tiers.world.owned_by(emptied), []);
        let text = tiers.explains(&moved);
        assert!(
            text.starts_with(&format!("it stays off worker {emptied}, since link a.0->b.1")),
            "{text}"
        );

        tiers.cut.clear();
        tiers.world.now_ms += 3_600_000;
        tiers.run(60_000);
        assert_ne!(tiers.world.owned_by(emptied), []);
        tiers.world.now_ms += 600_000;
        tiers.run(10_000);
        assert_eq!(troubled(&tiers.world.state).count(), 0);
    }
}

#[test]
fn a_link_that_is_still_dead_at_its_retry_gets_no_shards_for_two_hours() {
    let mut tiers = Tiers::new(&LARGE, &SMALL, ["a", "b"]);
    tiers.cut.insert((name("a.0"), name("b.1")));
    tiers.run(115_000);
    tiers.world.now_ms += 3_600_000;
    assert_ne!(tiers.run(200_000), 0, "the first retry");

    tiers.world.now_ms += 3_600_000;
    for _ in 0..60 {
        tiers.run(1_000);
        assert_eq!(tiers.world.owned_by("b.1"), []);
    }

    tiers.cut.clear();
    tiers.world.now_ms += 3_600_000;
    tiers.run(60_000);
    assert_ne!(tiers.world.owned_by("b.1"), []);
}

#[test]
fn the_senders_leave_a_dead_link_if_the_receivers_cannot() {
    let mut tiers = Tiers::new(&LARGE, &SMALL, ["a", "b"]);
    tiers.world.policy(PolicyCommand::Pin(tiers.world.owned_by("b.1"), None)).unwrap();
    tiers.cut.insert((name("a.0"), name("b.1")));
    assert_eq!((tiers.run(120_000), tiers.counts()), (8, vec![0, 12, 12, 3, 3, 3]));
}

#[test]
fn a_worker_that_nobody_reaches_is_emptied_and_gets_nothing_in_a_failover() {
    let mut tiers = Tiers::new(&SMALL, &LARGE, ["a", "b"]);
    tiers.cut.extend(["a.0", "a.1", "a.2"].map(|sender| (name(sender), name("b.1"))));
    assert_eq!((tiers.run(120_000), tiers.counts()), (8, vec![3, 3, 3, 12, 0, 12]));
    tiers.world.stop(&name("b.0"), None);
    tiers.run(30_000);
    assert_eq!(tiers.counts(), [3, 3, 3, 0, 0, 24]);
}

#[test]
fn a_dead_link_between_two_single_partitions_moves_one_of_them() {
    let mut tiers = Tiers::new(&SMALL, &SMALL, ["a/t0", "b/t0"]);
    let before: BTreeMap<_, _> = tiers.world.owners();
    tiers.cut.insert((tiers.owner("a/t0"), tiers.owner("b/t0")));
    tiers.run(18_000);
    let after = tiers.world.owners();
    let has_moved = ["a/t0", "b/t0"].map(|id| before[&partition(id)] != after[&partition(id)]);
    assert_eq!(has_moved, [false, true]);

    tiers.run(200_000);
    assert!(!tiers.cut.contains(&(tiers.owner("a/t0"), tiers.owner("b/t0"))));
}

#[test]
fn partitions_without_a_better_worker_keep_their_owners_and_say_why() {
    let alone = Tier { workers: 1, partitions: 2 };
    let mut tiers = Tiers::new(&alone, &alone, ["a", "b"]);
    tiers.cut.insert((name("a.0"), name("b.0")));
    assert_eq!(tiers.run(60_000), 0);
    assert!(tiers.explains("b/t1").starts_with("its link a.0->b.0 is down"));
}
