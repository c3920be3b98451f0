//! Edges between sets, reports on peers, and the paths that follow from both.

use std::collections::{BTreeMap, BTreeSet};

use proptest::{collection::vec, prelude::*};
use quorate_core::{
    AccessChange, AccountName, Area, ClusterId, Command, ConnectionObservation, ConnectionState,
    Edge, EdgeEnd, EdgeId, Filter, Grant, Identity, Key, Kind, Level, Link, LinkId, LinkReport,
    Owner, Partition, PartitionState, PeerReport, Permission, Reason, Record, RecordValue as _,
    RegisterWorker, Rejection, Reply, RestoreEpoch, Revision, Right, Role, SetCommand, Stamp,
    State, apply,
    fixtures::{accept, chain, create_named_set, empty_state, name, partition, register_member},
    internal::{
        link::{
            LinkCommand, PEERS_MAX, Trust, broken, skipped_link_reports, sort_peer_reports, unknown,
        },
        view::Rows,
        watch::{Facet, Projection, Selection},
    },
    streams::view::Path,
};

const UP: ConnectionObservation = ConnectionObservation::Up;
const HOUR_MS: u64 = 3_600_000;

/// The named sets `a` and `b`, with the partitions `t0` and so on, and the workers `a.0`, `a.1`, `b.0` and `b.1`.
struct Tiers {
    state: State,
    workers: BTreeMap<String, Owner>,
}

fn edge(from: &str, to: &str) -> EdgeId {
    EdgeId::new(EdgeEnd::parse(from).unwrap(), EdgeEnd::parse(to).unwrap())
}

fn connect(from: &str, to: &str) -> Command {
    Command::Link(LinkCommand::Connect(edge(from, to)))
}

fn disconnect(from: &str, to: &str) -> Command {
    Command::Link(LinkCommand::Disconnect(edge(from, to)))
}

fn change(set: &str, add: &[&str], remove: &[&str]) -> Command {
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    Command::Set(SetCommand::Change { name: name(set), add: owned(add), remove: owned(remove) })
}

fn all_paths() -> Filter {
    Filter { kinds: vec![Kind::Path], ..Filter::default() }
}

fn first_key() -> Key {
    Key { kind: Kind::Path, bytes: Default::default() }
}

fn list(rows: &Rows<'_>, at: Revision) -> Vec<Path> {
    let found = rows.set_paths(&first_key(), at).filter_map(|key| rows.get(&key, at));
    found.map(|row| Path::of(&row.value).unwrap().clone()).collect()
}

impl Tiers {
    fn new(partitions: u32) -> Self {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
        let mut workers = BTreeMap::new();
        for set in ["a", "b"] {
            create_named_set(&mut state, set, partitions);
            for identity in ["0", "1"] {
                let owner = register_member(&mut state, set, identity, None);
                workers.insert(owner.worker.to_string(), owner);
            }
        }
        Self { state, workers }
    }

    /// `a` sends to `b`. The workers `a.0` and `b.0` own `t0` and `t1`, and `t2` has no owner.
    fn connected() -> Self {
        let mut tiers = Self::new(3);
        tiers.run(&connect("a", "b")).unwrap();
        for (id, worker) in [("a/t0", "a.0"), ("a/t1", "a.0"), ("b/t0", "b.0"), ("b/t1", "b.0")] {
            tiers.assign(id, worker);
        }
        tiers
    }

    fn run_after(&mut self, after_ms: u64, command: &Command) -> Result<Reply, Rejection> {
        let at = Stamp::at(self.state.time_ms() + after_ms);
        let result = apply(&mut self.state, at, command).outcome.result;
        assert_eq!(self.state.check(), Ok(()), "{command:?}");
        result
    }

    fn run(&mut self, command: &Command) -> Result<Reply, Rejection> {
        self.run_after(1, command)
    }

    /// Lets time pass, and then forgets what no longer matters of the link from `a.0` to `b.0`, as the leader does.
    fn forget_after(&mut self, after_ms: u64) {
        let forget = LinkCommand::Forget(vec![LinkId::new(name("a.0"), name("b.0"))]);
        self.run_after(after_ms, &Command::Link(forget)).unwrap();
    }

    /// Takes a partition from its owner, if it has one, and gives it to a worker, if that is possible.
    fn assign(&mut self, id: &str, worker: &str) {
        self.release(id);
        let grants = vec![Grant { partition: partition(id), owner: self.workers[worker].clone() }];
        _ = self.run(&Command::AssignPartitions { grants });
    }

    fn release(&mut self, id: &str) {
        let id = partition(id);
        if let Some(epoch) = self.state.partition(&id).and_then(|partition| partition.epoch) {
            _ = self.run(&Command::ReleasePartition { id, epoch });
        }
    }

    /// Returns a report with the partition's last token.
    fn peer(&self, id: &str, seen: ConnectionObservation) -> PeerReport {
        let epoch = self.state.partition(&partition(id)).and_then(|partition| partition.epoch);
        PeerReport::new(partition(id), epoch.map_or(0, |epoch| epoch.token()), seen)
    }

    /// Applies all reports, checks that they were sorted accordingly, and returns why some were skipped.
    fn report(&mut self, worker: &str, reports: &[PeerReport]) -> Vec<String> {
        let session = self.workers[worker].session;
        let sorted = sort_peer_reports(&self.state, session, reports).unwrap();
        let reply = self.run(&Command::Link(LinkCommand::ReportPeers(session, reports.to_vec())));
        assert_eq!(reply, Ok(Reply::Changed { changed: sorted.news.len().try_into().unwrap() }));
        sorted.skipped
    }

    fn path(&self, id: &str) -> Option<(&'static str, String)> {
        let filter = all_paths();
        let key = Key { kind: Kind::Path, bytes: id.to_owned().into() };
        let row = Rows::new(&self.state, &filter, None).get(&key, self.state.revision())?;
        let path = Path::of(&row.value).unwrap();
        Some((path.state.map_or("pending", ConnectionState::as_str), path.error.clone()))
    }

    fn state_of(&self, id: &str) -> &'static str {
        self.path(id).unwrap().0
    }

    fn edges(&self) -> Vec<String> {
        self.state.all::<Edge>().map(|(id, _)| id.to_string()).collect()
    }

    fn link(&self, from: &str, to: &str) -> Option<&Link> {
        Link::of(&self.state.get(&Key::of::<Link>(&LinkId::new(name(from), name(to))))?.value)
    }
}

#[test]
fn connections_are_unknown_and_have_no_link_until_their_sender_reports() {
    let mut tiers = Tiers::connected();
    assert_eq!(tiers.edges(), ["a->b"]);
    assert_eq!(["a/t0->b/t1", "a/t0->b/t2"].map(|id| tiers.state_of(id)), ["unknown", "pending"]);
    assert_eq!(tiers.path("b/t0->a/t0"), None);
    assert_eq!((tiers.link("a.0", "b.0"), unknown(&tiers.state).count()), (None, 0));

    tiers.report("a.0", &[tiers.peer("b/t0", UP)]);
    assert_eq!(tiers.state_of("a/t1->b/t1"), "up");
}

#[test]
fn one_broken_peer_breaks_its_link_and_a_repeat_in_any_order_writes_nothing() {
    let mut tiers = Tiers::connected();
    let mut reports = vec![
        tiers.peer("b/t0", broken("a")),
        tiers.peer("b/t1", UP),
        tiers.peer("b/t0", broken("b")),
    ];
    tiers.report("a.0", &reports);
    assert_eq!(tiers.path("a/t0->b/t1"), Some(("broken", "b".into())));

    let revision = tiers.state.revision();
    for _ in 0..3 {
        reports.rotate_left(1);
        tiers.report("a.0", &reports);
    }
    assert_eq!(tiers.state.revision(), revision);
}

#[test]
fn a_report_that_is_about_no_link_is_skipped_with_its_reason() {
    let mut tiers = Tiers::connected();
    let old = tiers.peer("b/t0", broken("refused"));
    tiers.assign("b/t0", "b.1");
    let revision = tiers.state.revision();
    for (worker, report, reason) in [
        ("a.0", old, "is not its current one"),
        ("a.0", tiers.peer("b/t2", UP), "it has no owner"),
        ("a.0", tiers.peer("b/t9", UP), "no such shard"),
        ("a.1", tiers.peer("b/t1", UP), "no shard of this worker is connected"),
        ("b.0", tiers.peer("a/t0", UP), "no shard of this worker is connected"),
    ] {
        let skipped = tiers.report(worker, &[report]);
        assert!(matches!(&skipped[..], [text] if text.contains(reason)), "{skipped:?}");
    }
    assert_eq!(tiers.state.revision(), revision);

    let epoch = tiers.state.partition(&partition("b/t1")).unwrap().epoch.unwrap();
    let report = LinkReport::new(LinkId::new(name("a.0"), name("b.0")), epoch, UP);
    assert!(skipped_link_reports(&tiers.state, &[report])[0].contains("no such link"));

    let too_many = vec![tiers.peer("b/t1", UP); PEERS_MAX + 1];
    let session = tiers.workers["a.0"].session;
    assert_eq!(sort_peer_reports(&tiers.state, session, &too_many).unwrap_err().field, "peers");
}

#[test]
fn a_dead_link_loses_its_report_with_its_last_connection_and_is_avoided_for_an_hour() {
    let mut tiers = Tiers::connected();
    tiers.report("a.0", &[tiers.peer("b/t0", broken("refused"))]);
    tiers.run_after(20_000, &change("a", &["later"], &[])).unwrap();
    tiers.assign("b/t0", "b.1");
    assert_eq!(["a/t0->b/t0", "a/t0->b/t1"].map(|id| tiers.state_of(id)), ["unknown", "broken"]);

    tiers.assign("b/t1", "b.1");
    let link = tiers.link("a.0", "b.0").unwrap();
    let trust = [0, 600_000, 3_600_000].map(|ms| link.distrust(tiers.state.time_ms() + ms));
    assert_eq!((link.error(), trust), (None, [Some(Trust::Suspect), Some(Trust::Doubtful), None]));

    tiers.forget_after(HOUR_MS);
    let link = tiers.link("a.0", "b.0").unwrap();
    assert_eq!((link.dead_ms, link.may_forget(tiers.state.time_ms())), (None, false));
    tiers.forget_after(HOUR_MS);
    assert_eq!(tiers.link("a.0", "b.0"), None);
}

#[test]
fn a_link_that_is_dead_at_each_retry_is_avoided_twice_as_long_up_to_a_day_until_it_works() {
    let mut tiers = Tiers::connected();
    tiers.assign("b/t1", "b.1");
    let fail_for_hours = |tiers: &mut Tiers, hours: u64| {
        tiers.report("a.0", &[tiers.peer("b/t0", broken("refused"))]);
        tiers.forget_after(20_000);
        tiers.assign("b/t0", "b.1");

        let link = tiers.link("a.0", "b.0").unwrap();
        let end_ms = link.since_ms + hours * HOUR_MS;
        let trust = [end_ms - 1, end_ms].map(|at_ms| link.distrust(at_ms));
        assert_eq!(trust, [Some(Trust::Doubtful), None], "{hours} h");
        tiers.forget_after(hours * HOUR_MS);
        tiers.assign("b/t0", "b.0");
    };
    for hours in [1, 2, 4, 8, 16, 24, 24] {
        fail_for_hours(&mut tiers, hours);
    }

    tiers.report("a.0", &[tiers.peer("b/t0", UP)]);
    tiers.forget_after(600_000);
    fail_for_hours(&mut tiers, 1);
}

#[test]
fn an_edge_ends_with_its_partition_or_set_and_survives_a_restore() {
    let mut tiers = Tiers::connected();
    for (from, to) in [("a/t0", "b/t1"), ("b/t1", "a"), ("b", "b")] {
        tiers.run(&connect(from, to)).unwrap();
    }
    tiers.report("a.0", &[tiers.peer("b/t0", UP)]);
    let identity = Identity { cluster_id: ClusterId(2), restore_epoch: RestoreEpoch(2) };
    let restored = tiers.state.clone().restored(identity);
    let counts = [Kind::Edge, Kind::Link].map(|kind| restored.records_of(kind).count());
    assert_eq!((restored.check(), counts), (Ok(()), [4, 0]));

    tiers.run(&change("b", &[], &["t1"])).unwrap();
    tiers.run(&change("b", &["t1"], &[])).unwrap();
    assert_eq!(tiers.edges(), ["a->b", "b->b"]);
    tiers.run(&Command::Set(SetCommand::Delete(name("a")))).unwrap();
    assert_eq!((tiers.edges(), tiers.link("a.0", "b.0")), (vec!["b->b".to_owned()], None));
}

#[test]
fn connecting_and_disconnecting_are_idempotent_and_refuse_what_cannot_be() {
    let mut tiers = Tiers::connected();
    tiers.run(&Command::ApplyNetwork(chain("n", 2))).unwrap();
    for (command, reason, field) in [
        (connect("c", "b"), Reason::NotFound, "from"),
        (connect("a", "b/t9"), Reason::NotFound, "to"),
        (connect("a", "n/0"), Reason::PreconditionFailed, "to"),
        (connect("a/t0", "a/t0"), Reason::InvalidField, "to"),
        (disconnect("a", "c"), Reason::NotFound, "to"),
        (disconnect("a/t0", "b"), Reason::PreconditionFailed, ""),
    ] {
        let rejection = tiers.run(&command).unwrap_err();
        assert_eq!((rejection.reason, rejection.field.as_str()), (reason, field), "{command:?}");
    }
    for (command, changed) in
        [(connect("a", "b"), 0), (disconnect("a", "b"), 1), (disconnect("a", "b"), 0)]
    {
        assert_eq!(tiers.run(&command), Ok(Reply::Changed { changed }));
    }
}

#[test]
fn connecting_and_reading_paths_need_the_right_on_both_sets() {
    let mut tiers = Tiers::connected();
    let account = AccountName::anonymous();
    for (sets, is_allowed) in [(&["a"][..], false), (&["b"], false), (&["a", "b"], true)] {
        let admin = |set: &&str| Permission {
            right: Right::Admin,
            area: Area::Networks,
            names: (*set).into(),
        };
        let role = Role { permissions: sets.iter().map(admin).collect() };
        for change in [
            AccessChange::PutRole { name: name("r"), role },
            AccessChange::PutAccount { name: account.clone(), roles: [name("r")].into() },
        ] {
            tiers.run(&Command::SetAccess(change)).unwrap();
        }

        let state = &tiers.state;
        for command in [connect("a/t0", "b"), disconnect("a", "b")] {
            assert_eq!(state.allows(&account, &command.needs()).is_ok(), is_allowed);
        }
        let filter = all_paths();
        let rows = Rows::new(state, &filter, Some(&account));
        let one = rows.get(&Key { bytes: "a/t0->b/t0".into(), ..first_key() }, state.revision());
        assert_eq!(one.is_some(), is_allowed);
        assert_eq!(list(&rows, state.revision()).len(), if is_allowed { 9 } else { 0 });
    }
}

#[test]
fn a_million_paths_are_one_record_and_a_stream_gets_no_more_than_a_message() {
    let mut tiers = Tiers::new(1_000);
    tiers.run(&connect("a", "b")).unwrap();
    let state = &tiers.state;
    let event = state.history().get(state.revision()).unwrap();
    assert_eq!(event.changes.len(), 1);

    let all = all_paths();
    let rows = Rows::new(state, &all, None);
    let start = Key { bytes: "a/t998->b/t999".into(), ..first_key() };
    let page: Vec<_> =
        rows.set_paths(&start, state.revision()).take(2).map(|key| key.bytes).collect();
    assert_eq!(page, ["a/t998->b/t999", "a/t999->b/t0"]);
    assert!(rows.overflows(event));

    let one = Filter { partition: Some(partition("b/t7")), ..all_paths() };
    let selection = Selection::new(one, Level::NEWEST);
    assert_eq!(Projection::new(&selection, state).changes(event).len(), 1_000);
}

/// Names that sort differently alone and in the id of a path, and one that has an arrow.
const NAMES: [&str; 4] = ["t0", "t1", "t0-1", "t0->b/t1"];

/// A random command: its type, and choices for its arguments.
type Act = (u8, [usize; 4]);

impl Tiers {
    fn act(&mut self, (kind, choices): Act) {
        let set = ["a", "b"][choices[0] % 2];
        let other = ["b", "a", "b"][choices[1] % 3];
        let shard = NAMES[choices[2] % 4];
        let worker = format!("{set}.{}", choices[3] % 2);
        let end = |set: &str, choice: usize| match NAMES.get(choice % 7) {
            Some(shard) => format!("{set}/{shard}"),
            None => set.to_owned(),
        };
        let session = self.workers[&worker].session;
        match kind {
            0..=2 => _ = self.run(&connect(&end(set, choices[2]), &end(other, choices[3]))),
            3 => {
                let edge = self.state.all::<Edge>().nth(choices[0] % 3).map(|(id, _)| id);
                _ = edge.map(|id| self.run(&Command::Link(LinkCommand::Disconnect(id))).unwrap());
            }
            4..=10 => self.assign(&format!("{set}/{shard}"), &worker),
            11 => self.release(&format!("{set}/{shard}")),
            12 | 13 => _ = self.run(&change(set, &[shard], &[])).unwrap(),
            14 => _ = self.run(&change(set, &[], &[shard])).unwrap(),
            15 => {
                self.run(&Command::CloseSession { id: session }).unwrap();
                let owner = register_member(&mut self.state, set, &worker[2..], None);
                self.workers.insert(worker, owner);
            }
            16 => {
                let labels = self.state.worker(&name(&worker)).unwrap().labels.clone();
                let address = format!("elsewhere:{}", choices[1] + 1);
                let capacity = Default::default();
                let again =
                    RegisterWorker { name: name(&worker), session, address, capacity, labels };
                self.run(&Command::RegisterWorker(again)).unwrap();
            }
            _ => {
                let seen = if choices[2].is_multiple_of(3) { broken("cut") } else { UP };
                let reports =
                    NAMES.map(|shard| self.peer(&format!("{other}/{shard}"), seen.clone()));
                self.report(&worker, &reports);
            }
        }
    }
}

/// Returns the ids of the paths that a filter selects, from all pairs of partitions.
fn expected_ids(state: &State, filter: &Filter) -> BTreeSet<(String, String)> {
    let live = || state.all::<Partition>().filter(|(_, it)| it.state != PartitionState::Deleted);
    let mut ids = BTreeSet::new();
    for (from, sender) in live() {
        for (to, receiver) in live().filter(|(to, _)| *to != from) {
            let is_connected = state.all::<Edge>().any(|(edge, _)| {
                EdgeEnd::including(&from).contains(&edge.from)
                    && EdgeEnd::including(&to).contains(&edge.to)
            });
            let is_selected = [(&from, sender), (&to, receiver)].iter().any(|(id, partition)| {
                let owner = partition.owner.as_ref().map(|owner| &owner.worker);
                filter.network.as_ref().is_none_or(|set| *set == id.network)
                    && filter.partition.as_ref().is_none_or(|wanted| wanted == *id)
                    && filter.worker.as_ref().is_none_or(|worker| owner == Some(worker))
            });
            if is_connected && is_selected {
                ids.insert((from.to_string(), to.to_string()));
            }
        }
    }
    ids
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn lists_and_streams_have_the_paths_of_every_revision(
        acts in vec((0_u8..24, any::<[u8; 4]>().prop_map(|it| it.map(usize::from))), 60),
    ) {
        let filters = [
            all_paths(),
            Filter { network: Some(name("b")), ..all_paths() },
            Filter { partition: Some(partition("b/t0")), ..all_paths() },
            Filter { worker: Some(name("a.0")), ..all_paths() },
        ];
        let mut tiers = Tiers::new(2);
        let start = tiers.state.revision();
        let mut states = BTreeMap::new();
        for act in acts {
            tiers.act(act);
            states.insert(tiers.state.revision(), tiers.state.clone());
        }

        // The reader is behind, so all that it gets comes from the history.
        let last = &tiers.state;
        for filter in filters {
            let selection = Selection::new(filter.clone(), Level::NEWEST);
            let projection = Projection::new(&selection, last);
            let topic = selection.topic();
            let mut folded = BTreeMap::new();
            for event in last.history().from(start.next()) {
                let changes = projection.changes(event);
                let mut is_woken = false;
                for subject in topic.subjects().iter().filter(|it| matches!(it.facet, Facet::Rows(_))) {
                    subject.facet.for_each_subject(last, event, &mut |hash| is_woken |= hash == subject.hash);
                }
                prop_assert!(is_woken || changes.is_empty());
                for change in changes {
                    match change.current.as_ref().map(|row| &row.value) {
                        Some(Record::Path(path)) => folded.insert(change.key.clone(), Path::clone(path)),
                        _ => folded.remove(&change.key),
                    };
                }

                let Some(then) = states.get(&event.revision) else { continue };
                let listed = list(&Rows::new(then, &filter, None), event.revision);
                let ends = |path: &Path| path.connection.ends().map(|end| end.to_string()).into();
                let ids: Vec<(String, String)> = listed.iter().map(ends).collect();
                prop_assert_eq!(ids, Vec::from_iter(expected_ids(then, &filter)));
                prop_assert_eq!(&list(projection.rows(), event.revision), &listed);
                prop_assert_eq!(folded.len(), listed.len());
                prop_assert!(folded.values().all(|path| listed.contains(path)));
            }
        }
    }
}
