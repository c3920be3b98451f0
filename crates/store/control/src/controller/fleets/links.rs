//! Placement under directed failures of links.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, ConnectionObservation, ConnectionReport, ConnectionState, ConnectionStatus, Key, Link,
    LinkId, LinkReport, LinkState, Name, PartitionId, ProcessEdge, Record,
    dataflow::definition::NetworkOptions,
    fixtures::{chain, name, partition, put},
    internal::{define_network, link::LinkCommand, policy::PolicyCommand, replicas::promotable},
};
use quorate_plan::internal::{describe_holds, is_outage};

use super::{Random, agent::agent, for_each_seed, policies::move_to, world::World};

/// A network `n` with one process per partition, on workers `w0`, `w1` and so on.
#[derive(Debug, Clone, Default)]
struct Shape {
    workers: usize,
    standbys: u32,
    partitions: usize,
    edges: BTreeSet<(usize, usize)>,
    /// The members of one anti-affinity group.
    apart: BTreeSet<usize>,
    /// The partitions that only the even workers can run.
    even: BTreeSet<usize>,
}

struct Cables {
    world: World,
    shape: Shape,
    cut: BTreeSet<(usize, usize)>,
    /// Whether workers report on single connections, as released ones do.
    is_released: bool,
}

fn number(worker: &Name) -> usize {
    worker.as_str()[1..].parse().unwrap()
}

fn id(index: usize) -> PartitionId {
    partition(&format!("n/{index}"))
}

impl Shape {
    fn pair(workers: usize) -> Self {
        Self {
            workers,
            partitions: 2,
            edges: [(0, 1)].into(),
            apart: [0, 1].into(),
            ..Self::default()
        }
    }

    fn mesh(workers: usize, partitions: usize) -> Self {
        let pairs = (0..partitions).flat_map(|from| (0..partitions).map(move |to| (from, to)));
        Self {
            workers,
            partitions,
            edges: pairs.filter(|(from, to)| from != to).collect(),
            ..Self::default()
        }
    }

    fn allows(&self, places: &[usize]) -> bool {
        let taken: BTreeSet<_> = self.apart.iter().map(|it| places[*it]).collect();
        taken.len() == self.apart.len() && self.even.iter().all(|it| places[*it].is_multiple_of(2))
    }
}

impl Cables {
    fn new(shape: Shape) -> Self {
        let mut world = World::new();
        for number in 0..shape.workers {
            let mut agent = agent(["even", "odd"][number % 2]);
            agent.follows_ms = (shape.standbys > 0).then_some(0);
            world.add(&format!("w{number}"), agent);
        }
        let mut network = chain("n", u32::try_from(shape.partitions).unwrap());
        let process = |index: usize| name(&format!("p{index:02}"));
        for (at, it) in network.spec.processes.iter_mut().enumerate() {
            (it.id, it.anti_affinity) = (process(at), shape.apart.contains(&at).then(|| name("g")));
            it.requires
                .extend(shape.even.contains(&at).then(|| ("zone".to_owned(), "even".to_owned())));
        }
        let edge = |(from, to): &(usize, usize)| ProcessEdge {
            from: process(*from),
            to: process(*to),
            rate: 0,
        };
        network.spec.connections = shape.edges.iter().map(edge).collect();
        let mut options = NetworkOptions::default();
        options.ownership.standbys = shape.standbys;
        world.apply(define_network(network, None, options.clone()));
        world.oracle.options.insert(name("n"), options.ownership);
        let mut cables = Self { world, shape, cut: BTreeSet::new(), is_released: false };
        cables.world.run(6_000);
        cables
    }

    /// Lets time pass while the senders report. Returns the number of grants.
    fn run(&mut self, time_ms: u64) -> usize {
        let Self { world, cut, is_released, .. } = self;
        let seen = |from: &Name, to: &Name| match cut.contains(&(number(from), number(to))) {
            true => (LinkState::Broken, ConnectionObservation::Broken("cut".into())),
            false => (LinkState::Up, ConnectionObservation::Up),
        };
        world.run_with(time_ms, |world| {
            let state = world.state.clone();
            for (id, link) in state.all::<Link>().filter(|_| !*is_released) {
                let (state, seen) = seen(&id.from, &id.to);
                if link.from.state != state {
                    let reports = vec![LinkReport::new(id, link.epoch, seen)];
                    world.apply(Command::Link(LinkCommand::Report(link.from.session, reports)));
                }
            }
            for (id, status) in state.all::<ConnectionStatus>().filter(|_| *is_released) {
                let [from, to] =
                    id.ends().map(|it| state.partition(&it).unwrap().owner.clone().unwrap().worker);
                let (state, seen) = seen(&from, &to);
                if status.state
                    != [ConnectionState::Broken, ConnectionState::Up]
                        [usize::from(state == LinkState::Up)]
                {
                    let (from_epoch, to_epoch) = (status.from.epoch, status.to.epoch);
                    let reports = vec![ConnectionReport { id, from_epoch, to_epoch, seen }];
                    world.apply(Command::ReportConnections {
                        session: status.from.session,
                        reports,
                    });
                }
            }
        })
    }

    /// The worker of each partition. All must have one.
    fn places(&self) -> Vec<usize> {
        let owners: BTreeMap<_, _> = self.world.owners();
        (0..self.shape.partitions).map(|it| number(owners[&id(it)].as_ref().unwrap())).collect()
    }

    fn works(&self, places: &[usize]) -> bool {
        self.shape.edges.iter().all(|(from, to)| !self.cut.contains(&(places[*from], places[*to])))
    }

    fn flows(&self) -> bool {
        self.works(&self.places())
    }

    /// Searches all placements that moves lead to, each of which respects the constraints.
    fn can_flow(&self) -> bool {
        let (mut known, mut open) = (BTreeSet::from([self.places()]), vec![self.places()]);
        while let Some(places) = open.pop() {
            if self.works(&places) {
                return true;
            }
            for (at, to) in
                (0..places.len()).flat_map(|at| (0..self.shape.workers).map(move |to| (at, to)))
            {
                let mut next = places.clone();
                next[at] = to;
                if self.shape.allows(&next) && known.insert(next.clone()) {
                    open.push(next);
                }
            }
        }
        false
    }

    fn cut_between(&mut self, from: usize, to: usize) {
        let places = self.places();
        self.cut.insert((places[from], places[to]));
    }

    fn explains(&self, index: usize) -> String {
        let holds = describe_holds(&self.world.state, self.world.now_ms, |it| *it == id(index));
        holds.into_iter().filter(|it| it.policy == "link").map(|it| it.text).collect()
    }
}

#[test]
fn one_end_leaves_a_dead_link_in_its_cooldown_and_stays_away() {
    for is_released in [false, true] {
        let mut cables = Cables { is_released, ..Cables::new(Shape::pair(3)) };
        let [from, to] = cables.places()[..] else { panic!() };
        cables.cut_between(0, 1);
        assert_eq!((cables.run(15_000), cables.run(3_000), cables.flows()), (0, 1, true));
        let text = cables.explains(1);
        assert!(
            text.starts_with(&format!("it stays off worker w{to}, since link w{from}->w{to} ")),
            "{text}"
        );
        let moves = (cables.run(1_800_000), cables.places(), cables.flows());
        assert_eq!(moves, (1, vec![to, 3 - from - to], true), "the sender spreads them over zones");
    }
}

#[test]
fn a_partition_without_a_better_worker_keeps_its_owner_and_says_why() {
    let mut cables = Cables::new(Shape::pair(2));
    cables.cut_between(0, 1);
    assert_eq!(cables.run(120_000), 0);
    assert!(cables.explains(0).contains("is down; one end moves if"), "{}", cables.explains(0));
    cables.world.kill(&name(&format!("w{}", cables.places()[1])), Some(0));
    assert_eq!(cables.run(120_000), 1, "it is granted again, since the link is no constraint");
}

#[test]
fn pins_and_the_setting_prevent_the_move() {
    let off = put(Key::setting(&name("partition_link_avoidance")), Record::Setting("0".into()));
    for command in [off, Command::Policy(PolicyCommand::Pin(vec![id(0), id(1)], None))] {
        let mut cables = Cables::new(Shape::pair(3));
        cables.world.apply(command);
        cables.cut_between(0, 1);
        assert_eq!(cables.run(120_000), 0);
    }
}

#[test]
fn an_unreachable_worker_is_emptied_within_the_budget_and_gets_nothing_back() {
    let mut cables = Cables::new(Shape::mesh(4, 12));
    let theirs = cables.world.owned_by("w2").len();
    cables.cut.extend([0, 1, 3].map(|it| (it, 2)));
    let grants: Vec<_> = (0..40).map(|_| cables.run(1_000)).collect();
    assert_eq!(
        (grants.iter().max(), grants.iter().sum(), cables.flows()),
        (Some(&1), theirs, true)
    );
    cables.world.stop(&name("w0"), None);
    cables.run(400_000);
    assert_eq!(cables.world.owned_by("w2"), []);
    cables.cut.clear();
    cables.run(900_000);
    assert_eq!(
        cables.world.owned_by("w2").len(),
        4,
        "it has its share again after it has recovered"
    );
}

#[test]
fn balancing_trades_no_broken_link_for_another() {
    let edges = (0..8).map(|it| (it, (it + 1) % 8)).collect();
    let mut cables = Cables::new(Shape { edges, ..Shape::mesh(4, 8) });
    let no_cooldown = put(Key::setting(&name("balance_cooldown_ms")), Record::Setting("0".into()));
    cables.world.apply(no_cooldown);
    cables.cut.extend([0, 2, 3].map(|it| (it, 1)));
    let mut before = cables.places();
    for _ in 0..120 {
        let (known, _) = (cables.world.state.clone(), cables.run(1_000));
        let is_dead = |from: usize| {
            let id = LinkId::new(name(&format!("w{from}")), name("w1"));
            known.all::<Link>().any(|(it, link)| it == id && link.state() == LinkState::Broken)
        };
        let now = cables.places();
        let arrives = |at: &usize| now[*at] == 1 && before[*at] != 1;
        assert!(!(0..8).filter(arrives).any(|at| is_dead(now[(at + 7) % 8])), "{before:?} {now:?}");
        before = now;
    }
    assert!(cables.flows());
}

#[test]
fn nothing_moves_when_many_links_fail_together() {
    let mut cables = Cables::new(Shape::mesh(6, 6));
    cables
        .cut
        .extend((0..3).flat_map(|one| (3..6).flat_map(move |other| [(one, other), (other, one)])));
    assert_eq!(cables.run(400_000), 0);
    assert!(cables.explains(0).contains("since many links are"), "{}", cables.explains(0));
}

#[test]
fn flapping_links_move_nothing_back_and_forth() {
    for (down_ms, up_ms) in [(35_000, 5_000), (2_000, 2_000), (20_000, 50_000), (1_000, 40_000)] {
        let (mut cables, mut grants) = (Cables::new(Shape::pair(3)), 0);
        let [from, to] = cables.places()[..] else { panic!() };
        let spare = 3 - from - to;
        for _ in 0..15 {
            // The link that the receiver escapes to is down whenever the first is up.
            for (cut, time_ms) in [(to, down_ms), (spare, up_ms.min(down_ms))] {
                cables.cut = [(from, cut)].into();
                grants += cables.run(time_ms);
            }
            cables.cut.clear();
            grants += cables.run(up_ms.saturating_sub(down_ms));
        }
        assert!(
            grants <= 2 && (down_ms > 1_000 || grants == 0),
            "{grants} with {down_ms} and {up_ms}"
        );
    }
}

#[test]
fn a_detour_takes_a_ready_standby_even_if_it_began_with_another_target() {
    for has_begun in [false, true] {
        let mut cables = Cables::new(Shape { standbys: 1, ..Shape::pair(6) });
        cables.run(40_000);
        cables.world.agents.values_mut().for_each(|it| it.follows_ms = Some(1 << 40));
        let [sender, receiver] = cables.places()[..] else { panic!() };
        let standby = number(promotable(&cables.world.state, &id(1))[0]);
        if has_begun {
            let cold = (0..6).find(|it| ![sender, receiver, standby].contains(it)).unwrap();
            move_to(&mut cables.world, &id(1), &format!("w{cold}"));
        }
        cables.cut_between(0, 1);
        cables.run(if has_begun { 35_000 } else { 20_000 });
        assert_eq!(cables.places(), [sender, standby], "{has_begun}");
    }
}

#[test]
fn a_drain_promotes_the_standby_with_working_links() {
    for choice in 0..2 {
        let mut cables = Cables::new(Shape { standbys: 2, ..Shape::pair(6) });
        cables.run(40_000);
        let [sender, receiver] = cables.places()[..] else { panic!() };
        let ready = promotable(&cables.world.state, &id(1));
        let [bad, good] = [choice, 1 - choice].map(|it| number(ready[it]));

        // The link is tried, fails, and is left.
        cables.cut.insert((sender, bad));
        move_to(&mut cables.world, &id(1), &format!("w{bad}"));
        cables.run(3_000);
        move_to(&mut cables.world, &id(1), &format!("w{receiver}"));
        cables.run(3_000);
        assert!(promotable(&cables.world.state, &id(1)).contains(&&name(&format!("w{bad}"))));

        cables.world.announce_stop(&name(&format!("w{receiver}")), None);
        cables.run(1_000);
        assert_eq!(cables.places(), [sender, good], "{choice}");
    }
}

#[test]
fn a_new_leader_waits_for_delayed_reports() {
    let mut cables = Cables::new(Shape::pair(3));
    cables.cut_between(0, 1);
    cables.run(14_000);
    cables.world.change_leader();
    assert_eq!(cables.run(6_000), 0);
    cables.cut.clear();
    assert_eq!(cables.run(60_000), 0);
}

#[test]
fn a_generated_network_flows_again_if_it_can_and_comes_to_rest() {
    for_each_seed((0..8).chain([29, 44]), |seed| {
        let mut random = Random(seed);
        let (workers, partitions) = (random.of(&[3, 4, 5]), random.of(&[2, 3, 4, 5]));
        let mut shape = Shape::mesh(workers, partitions);
        shape.edges.retain(|(from, to)| from + 1 == *to || random.below(4) == 0);
        shape.apart = (0..partitions).filter(|_| random.below(2) == 0).take(workers).collect();
        shape.even = (0..partitions).filter(|_| random.below(4) == 0).take(1).collect();
        let mut cables = Cables { is_released: random.below(3) == 0, ..Cables::new(shape) };
        for _ in 0..4 {
            let (from, to) = random.of(&cables.shape.edges.iter().copied().collect::<Vec<_>>());
            let (worker, all) = (random.below(workers), 0..workers);
            match random.below(6) {
                0 => cables.cut.extend(all.map(|it| (it, worker))),
                1 => cables.cut.extend(all.map(|it| (worker, it))),
                2 => cables.cut.extend(all.map(|it| (it, random.below(workers)))),
                3 => cables.world.change_leader(),
                _ => cables.cut_between(from, to),
            }
            cables.cut.retain(|(from, to)| from != to);
            cables.run(240_000);
            let is_stuck = !cables.flows() && cables.can_flow() && !is_outage(&cables.world.state);
            assert!(!is_stuck, "{:?} at {:?} with {:?}", cables.shape, cables.places(), cables.cut);
        }
        cables.run(600_000);
        // Nobody dials an unused link. If no placement works, only a retry every ten minutes can find one that has healed.
        let retries = if cables.can_flow() { 0 } else { 2 * partitions };
        let grants = cables.run(600_000);
        assert!(grants <= retries, "{:?} with {:?} does not rest", cables.shape, cables.cut);
    });
}
