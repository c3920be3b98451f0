//! Links between workers, and the statuses that connections derive from them.

use quorate_core::{
    ClusterId, Command, ConnectionAction, ConnectionId, ConnectionObservation, ConnectionReport,
    ConnectionState::{self, Broken, Connecting, Failed, Up},
    ConnectionStatus, ConnectionStep, Filter, Grant, Identity, Key, Kind, Level, Link, LinkId,
    LinkReport, LinkState, Owner, Reason, RecordValue as _, RegisterWorker, Rejection, Reply,
    RestoreEpoch, Stamp, State, apply,
    base::codec,
    fixtures::{chain, connection, empty_state, name, partition, register_worker},
    internal::{
        link::{LinkCommand, Trust},
        watch::{Projection, Selection},
    },
};

/// Worker `a` owns the even partitions of a chain, and `b` the odd ones.
struct Pair {
    state: State,
    a: Owner,
    b: Owner,
}

fn a_to_b() -> LinkId {
    LinkId::new(name("a"), name("b"))
}

fn seen(error: Option<&str>) -> ConnectionObservation {
    error.map_or(ConnectionObservation::Up, |it| ConnectionObservation::Broken(it.into()))
}

impl Pair {
    fn new(partitions: u32) -> Self {
        Self::at(Level::NEWEST, partitions)
    }

    fn at(level: Level, partitions: u32) -> Self {
        let mut state = empty_state();
        let [a, b] = ["a", "b"].map(|it| register_worker(&mut state, it));
        let mut pair = Self { state, a, b };
        pair.run(0, &Command::RaiseLevel { to: level }).unwrap();
        pair.run(0, &Command::ApplyNetwork(chain("n", partitions))).unwrap();
        (0..partitions).for_each(|index| pair.grant(index));
        pair
    }

    fn run(&mut self, after_ms: u64, command: &Command) -> Result<Reply, Rejection> {
        let at = Stamp::at(self.state.time_ms() + after_ms);
        let result = apply(&mut self.state, at, command).outcome.result;
        assert_eq!(self.state.check(), Ok(()));
        result
    }

    fn grant(&mut self, index: u32) {
        let owner = if index.is_multiple_of(2) { self.a.clone() } else { self.b.clone() };
        let grants = vec![Grant { partition: partition(&format!("n/{index}")), owner }];
        self.run(0, &Command::AssignPartitions { grants }).unwrap();
    }

    fn release(&mut self, index: u32) {
        let id = partition(&format!("n/{index}"));
        let epoch = self.state.partition(&id).unwrap().epoch.unwrap();
        self.run(0, &Command::ReleasePartition { id, epoch }).unwrap();
    }

    fn link(&self) -> Option<&Link> {
        Link::of(&self.state.get(&Key::of::<Link>(&a_to_b()))?.value)
    }

    fn owner(&self, worker: &str) -> &Owner {
        if worker == "a" { &self.a } else { &self.b }
    }

    fn report_of(&self, worker: &str, error: Option<&str>) -> Command {
        let report = LinkReport::new(a_to_b(), self.link().unwrap().epoch, seen(error));
        Command::Link(LinkCommand::Report(self.owner(worker).session, vec![report]))
    }

    /// Reports on the link from `a` to `b`.
    fn report(&mut self, after_ms: u64, worker: &str, error: Option<&str>) {
        self.run(after_ms, &self.report_of(worker, error)).unwrap();
    }

    /// Reports on one connection, as released workers do.
    fn tell(&mut self, worker: &str, id: &str, error: Option<&str>) {
        let ConnectionStatus { from, to, .. } = self.status(id);
        let report = ConnectionReport {
            id: connection(id),
            from_epoch: from.epoch,
            to_epoch: to.epoch,
            seen: seen(error),
        };
        let session = self.owner(worker).session;
        self.run(1, &Command::ReportConnections { session, reports: vec![report] }).unwrap();
    }

    fn retry_is_due(&mut self, id: &str) {
        let id = connection(id);
        let modified = self.state.get(&Key::connection_status(&id)).unwrap().modified;
        let steps = vec![ConnectionStep { id, modified, due: ConnectionAction::Retry }];
        self.run(1, &Command::ManageConnections { steps }).unwrap();
    }

    fn status(&self, id: &str) -> ConnectionStatus {
        self.state.connection_status(&connection(id)).unwrap().as_ref().clone()
    }

    /// The states of the connections from `a` to `b`, without repetitions.
    fn states(&self) -> Vec<ConnectionState> {
        let is_from_a = |id: &ConnectionId| id.from.is_multiple_of(2);
        let all = self.state.all::<ConnectionStatus>().filter(|(id, _)| is_from_a(id));
        let mut states: Vec<_> = all.map(|(_, it)| it.state).collect();
        states.dedup();
        states
    }

    fn distrust(&self, after_ms: u64) -> Option<Trust> {
        self.link().unwrap().distrust(self.state.time_ms() + after_ms)
    }
}

const FIRST: &str = "n/0->n/1";
const SECOND: &str = "n/2->n/3";

#[test]
fn one_report_of_the_same_size_decides_all_connections_of_a_link_in_one_direction() {
    let sizes = [4, 10].map(|partitions| {
        let mut pair = Pair::new(partitions);
        assert_eq!(
            (pair.link().unwrap().connections, pair.states()),
            (partitions / 2, vec![Connecting])
        );
        pair.report(1, "a", None);
        assert_eq!(pair.states(), [Up]);
        let (before, report) = (pair.state.revision(), pair.report_of("a", Some("refused")));
        pair.run(1, &report).unwrap();
        assert_eq!((pair.states(), pair.state.revision()), (vec![Broken], before.next()));
        assert_eq!(&*pair.status(SECOND).error, "refused");
        assert_eq!(pair.status("n/1->n/2").state, Connecting);
        pair.run(1, &report).unwrap();
        assert_eq!(pair.state.revision(), before.next(), "a repetition changes nothing");
        codec::encode(&report).len()
    });
    assert_eq!(sizes[0], sizes[1]);
}

#[test]
fn the_worse_end_decides() {
    let mut pair = Pair::new(4);
    pair.report(1, "b", Some("nothing arrives"));
    pair.report(1, "a", None);
    pair.tell("a", FIRST, None);
    assert_eq!(
        (pair.states(), pair.link().unwrap().error()),
        (vec![Broken], Some("nothing arrives"))
    );
    pair.release(1);
    pair.grant(1);
    assert_eq!(pair.states(), [Broken], "a new grant takes the link's state");
    pair.report(1, "b", None);
    assert_eq!(pair.states(), [Up]);
}

#[test]
fn released_workers_that_disagree_leave_a_connection_broken() {
    let mut pair = Pair::new(4);
    pair.tell("a", SECOND, None);
    pair.tell("b", FIRST, Some("nothing arrives"));
    pair.tell("a", FIRST, None);
    let revision = pair.state.revision();
    for _ in 0..3 {
        pair.tell("b", FIRST, Some("nothing arrives"));
        pair.tell("a", FIRST, None);
        pair.tell("b", SECOND, None);
    }
    assert_eq!((pair.states(), pair.state.revision()), (vec![Broken, Up], revision));
    assert_eq!(pair.link().unwrap().state(), LinkState::Broken);
    pair.tell("b", FIRST, None);
    assert_eq!((pair.states(), pair.link().unwrap().state()), (vec![Up], LinkState::Up));
}

#[test]
fn an_end_that_reports_only_errors_is_overruled_after_the_connect_timeout() {
    let mut pair = Pair::new(2);
    pair.tell("b", FIRST, Some("reset"));
    pair.tell("a", FIRST, None);
    let status = pair.status(FIRST);
    assert_eq!(status.retry_at_ms - status.since_ms, 60_000);
    pair.retry_is_due(FIRST);
    pair.tell("a", FIRST, None);
    assert_eq!((pair.states(), pair.link().unwrap().state()), (vec![Up], LinkState::Up));
}

#[test]
fn a_released_sender_is_still_asked_to_retry() {
    let mut pair = Pair::new(2);
    pair.report(1, "b", Some("nothing arrives"));
    pair.retry_is_due(FIRST);
    assert_eq!((pair.states(), pair.status(FIRST).attempts), (vec![Connecting], 1));
}

#[test]
fn one_step_fails_the_connections_of_a_link_and_they_recover_with_it() {
    let mut pair = Pair::new(6);
    pair.report(1, "a", Some("refused"));
    pair.retry_is_due(SECOND);
    assert_eq!((pair.states(), pair.status(FIRST).attempts), (vec![Failed], 10));
    pair.run(1, &Command::RetryConnection { id: connection(FIRST) }).unwrap();
    assert_eq!(pair.states(), [Broken, Failed], "a retry does not hide that the link is down");
    pair.report(1, "a", None);
    assert_eq!(pair.states(), [Up]);
}

#[test]
fn a_new_address_resets_the_link_and_outdates_reports() {
    let mut pair = Pair::new(2);
    let late = pair.report_of("a", Some("refused"));
    pair.tell("a", FIRST, Some("refused"));
    let Owner { worker: name, session } = pair.b.clone();
    let (capacity, labels) = Default::default();
    let register =
        RegisterWorker { name, session, address: "elsewhere:2".into(), capacity, labels };
    pair.run(1, &Command::RegisterWorker(register)).unwrap();
    assert_eq!(pair.run(1, &late), Ok(Reply::Changed { changed: 0 }));
    let link = pair.link().unwrap();
    assert_eq!(
        (&*link.to.address, link.state(), link.breaks),
        ("elsewhere:2", LinkState::Unknown, 0)
    );
    assert_eq!(pair.states(), [Connecting]);
}

#[test]
fn bad_reports_are_refused_whole() {
    let mut pair = Pair::new(2);
    let stranger = register_worker(&mut pair.state, "c").session;
    let report = |error| LinkReport::new(a_to_b(), pair.link().unwrap().epoch, seen(error));
    let cases = [
        (stranger, vec![report(None)], Reason::PreconditionFailed),
        (pair.a.session, vec![report(None), report(Some("a\nb"))], Reason::InvalidField),
        (pair.a.session, vec![report(None); 1_001], Reason::InvalidField),
    ];
    for (session, reports, reason) in cases {
        let refused = pair.run(1, &Command::Link(LinkCommand::Report(session, reports)));
        assert_eq!((refused.unwrap_err().reason, pair.states()), (reason, vec![Connecting]));
    }
}

#[test]
fn a_dead_link_outlasts_its_connections_until_it_has_worked_for_ten_minutes() {
    let (mut pair, forget) = (Pair::new(2), Command::Link(LinkCommand::Forget(vec![a_to_b()])));
    pair.report(1, "a", Some("refused"));
    assert_eq!(
        [14_999, 15_000].map(|ms| pair.distrust(ms)),
        [Some(Trust::Suspect), Some(Trust::Dead)]
    );
    pair.release(1);
    pair.run(3_600_000, &forget).unwrap();
    pair.report(1, "a", None);
    let expected = [Some(Trust::Suspect), Some(Trust::Doubtful), None];
    assert_eq!([59_999, 60_000, 600_000].map(|ms| pair.distrust(ms)), expected);
    pair.run(599_999, &forget).unwrap();
    assert!(pair.link().is_some());
    pair.run(1, &forget).unwrap();
    assert_eq!(pair.link(), None);
}

#[test]
fn a_link_ends_with_a_session_and_survives_a_clock_that_is_set_back() {
    let mut pair = Pair::new(4);
    pair.run(1_000_000, &pair.report_of("b", Some("reset"))).unwrap();
    pair.tell("a", FIRST, Some("reset"));
    pair.run(0, &Command::SetClockBack { to_ms: 5_000 }).unwrap();
    assert_eq!(pair.distrust(15_000), Some(Trust::Dead));
    let restored = pair
        .state
        .clone()
        .restored(Identity { cluster_id: ClusterId(2), restore_epoch: RestoreEpoch(2) });
    assert_eq!((restored.check(), restored.records_of(Kind::Link).count()), (Ok(()), 0));
    pair.run(1, &Command::CloseSession { id: pair.b.session }).unwrap();
    assert_eq!(pair.state.records_of(Kind::Link).count(), 0);
}

#[test]
fn an_upgrade_creates_the_links_of_existing_connections() {
    let mut pair = Pair::at(Level::new(9), 4);
    pair.tell("b", FIRST, Some("reset"));
    pair.tell("a", FIRST, None);
    assert_eq!((pair.link(), pair.status(FIRST).state), (None, Up), "the last report wins");
    pair.run(1, &Command::RaiseLevel { to: Level::NEWEST }).unwrap();
    let links =
        pair.state.all::<Link>().map(|(id, it)| (id.to_string(), it.connections, it.state()));
    let expected =
        [("a->b".to_owned(), 2, LinkState::Up), ("b->a".to_owned(), 1, LinkState::Unknown)];
    assert_eq!(links.collect::<Vec<_>>(), expected);
}

#[test]
fn a_stream_of_a_workers_connections_has_its_links() {
    let (pair, key) = (Pair::new(2), Key::of::<Link>(&a_to_b()));
    let matches = |worker: &str, kinds: &[Kind]| {
        let filter =
            Filter { kinds: kinds.into(), worker: Some(name(worker)), ..Filter::default() };
        let selection = Selection::new(filter, Level::NEWEST);
        let link = &pair.state.get(&key).unwrap().value;
        Projection::new(&selection, &pair.state).shows(&key, link, pair.state.revision())
            && selection.snapshot_ranges(&pair.state).iter().any(|it| it.contains(&key))
    };
    let both = [Kind::Worker, Kind::ConnectionStatus];
    assert!(matches("a", &both) && matches("b", &[Kind::Link]));
    assert!(!matches("a", &both[1..]));
    assert!(!matches("c", &both));
}
