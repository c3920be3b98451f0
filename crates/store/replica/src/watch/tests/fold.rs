//! For any filter and any changes of records and roles, folding a stream gives a fresh snapshot, unless the stream has
//! ended. Subscribers lag, resume from their tokens, and share encoded messages.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{AccountName, LoadId, fixtures};
use rand::{prelude::*, rngs::StdRng};

use super::{
    workload::{NETWORKS, WORKERS, advance, any_partition, pick},
    *,
};
use crate::watch::index::Interest;

type Records = BTreeMap<Key, Arc<quorate_core::Versioned<Record>>>;

#[derive(Debug, Clone)]
struct Request {
    filter: Filter,
    /// It is unrestricted while its account does not exist, as in an open cluster.
    account: Option<AccountName>,
    on_loss: OnLoss,
}

struct Coordinator {
    view: Arc<View>,
    groups: Groups,
    index: Index,
}

struct Subscriber {
    request: Request,
    viewer: Option<AccountName>,
    cursor: Cursor,
    interest: Interest,
    records: Records,
    token: Option<Revision>,
}

impl Request {
    fn any(random: &mut StdRng) -> Self {
        let share = pick(random, [0.0, 0.15, 0.5, 1.0]);
        let filter = Filter {
            kinds: Kind::ALL.into_iter().filter(|_| random.random_bool(share)).collect(),
            key_prefix: pick(random, ["", "", "", "", "n", "m/1"]).into(),
            network: random.random_bool(0.2).then(|| fixtures::name(pick(random, NETWORKS))),
            partition: random.random_bool(0.2).then(|| any_partition(random)),
            worker: random.random_bool(0.7).then(|| fixtures::name(pick(random, WORKERS))),
        };
        let account =
            AccountName::new(pick(random, WORKERS)).ok().filter(|_| random.random_bool(0.6));
        Self { filter, account, on_loss: pick(random, [OnLoss::End, OnLoss::Resync]) }
    }

    fn viewer(&self, state: &State) -> Option<AccountName> {
        self.account.clone().filter(|it| state.account(it).is_some())
    }

    /// A subscriber that is not authorized is not stepped.
    fn selection(&self, state: &State) -> Selection {
        let selection = Selection::new(self.filter.clone(), Level::NEWEST);
        let authorized = selection.clone().authorized(state, self.viewer(state));
        authorized.unwrap_or_else(|_| selection.seen_by(self.viewer(state)))
    }

    fn is_authorized(&self, state: &State) -> bool {
        Selection::new(self.filter.clone(), Level::NEWEST)
            .authorized(state, self.viewer(state))
            .is_ok()
    }
}

impl Coordinator {
    fn new() -> Self {
        let state = fixtures::every_kind();
        Self { index: Index::new(state.revision()), view: view_of(state), groups: groups() }
    }

    fn advance(&mut self, random: &mut StdRng) {
        let mut state = self.view.state.clone();
        advance(&mut state, random);
        self.index.dispatch_all(&state);
        self.view = view_of(state);
    }

    /// Starts after `token`, or with a snapshot.
    fn subscribe(&self, request: &Request, token: Option<Revision>) -> Subscriber {
        let selection = request.selection(&self.view.state);
        let viewer = selection.viewer().cloned();
        let group = self.groups.join(StreamFilter::new(selection, false, 0));
        let cursor = match token {
            Some(revision) => Cursor::follow(group, request.on_loss, revision.next()),
            None => Cursor::snapshot(group, request.on_loss, Arc::clone(&self.view)),
        };
        let cursor = cursor
            .checking_roles(Vec::from_iter(request.account.clone()), token.unwrap_or_default());
        let interest = self.index.subscribe(cursor.topic(), &Arc::default(), 0);
        Subscriber {
            request: request.clone(),
            viewer,
            cursor,
            interest,
            records: Records::new(),
            token,
        }
    }

    fn snapshot(&self, request: &Request) -> Records {
        let mut subscriber = self.subscribe(request, None);
        assert!(subscriber.catch_up(&self.view));
        subscriber.records
    }
}

impl Subscriber {
    /// Returns false if the stream has ended.
    fn catch_up(&mut self, view: &Arc<View>) -> bool {
        loop {
            match self.cursor.step_within(view, &self.interest.candidates(), |_| true).unwrap() {
                Step::Send(frame) | Step::Resync(frame) => {
                    let message = decode(&frame);
                    self.token = message.resume.map(|it| Revision(it.revision));
                    message.events.into_iter().for_each(|it| self.fold(it.try_into().unwrap()));
                }
                Step::Again => {}
                Step::Idle => return true,
                Step::Lost { .. } | Step::RolesChanged => return false,
            }
        }
    }

    fn fold(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Snapshot { records, .. } => {
                self.records.extend(records);
            }
            WatchEvent::Changes { changes, .. } => {
                for change in changes {
                    // The rule of `WatchFilter.worker`: these two kinds say themselves that they have left.
                    let has_left = |record: &Record| {
                        matches!(record, Record::Partition(_) | Record::Replicas(_))
                            && !self.request.filter.matches_record(&change.key, record)
                    };
                    match change.current.filter(|it| !has_left(&it.value)) {
                        Some(record) => drop(self.records.insert(change.key, record)),
                        None => assert!(
                            self.records.remove(&change.key).is_some(),
                            "{} was not in view",
                            change.key
                        ),
                    }
                }
            }
            WatchEvent::Resync { .. } => self.records.clear(),
            WatchEvent::SnapshotEnd { .. } | WatchEvent::Progress { .. } => {}
        }
    }
}

pub(super) fn view_of(state: State) -> Arc<View> {
    let index = LogIndex(state.revision().get());
    Arc::new(View {
        state,
        index,
        term: Term(1),
        membership: StoredMembership::default(),
        installs: 0,
    })
}

fn seeds() -> std::ops::Range<u64> {
    let range = std::env::var("QUORATE_SEEDS").unwrap_or_else(|_| "0..12".to_owned());
    let (first, end) = range.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

#[test]
fn folding_a_stream_gives_a_fresh_snapshot() {
    for seed in seeds() {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut coordinator = Coordinator::new();
        let mut requests: Vec<_> = (0..8).map(|_| Request::any(random)).collect();
        for request in &mut requests[..4] {
            request.filter.kinds.extend([Kind::Route, Kind::Grant, Kind::Path]);
        }
        let twice = requests.iter().chain(&requests);
        let mut subscribers: Vec<_> = twice.map(|it| coordinator.subscribe(it, None)).collect();
        for _ in 0..600 {
            coordinator.advance(random);
            let state = &coordinator.view.state;
            let subscriber = pick(random, &mut subscribers);
            let request = subscriber.request.clone();
            if !request.is_authorized(state) {
                continue;
            }

            if subscriber.viewer.as_ref() != request.selection(state).viewer()
                || random.random_bool(0.2)
            {
                let records = std::mem::take(&mut subscriber.records);
                *subscriber =
                    Subscriber { records, ..coordinator.subscribe(&request, subscriber.token) };
            }
            if subscriber.catch_up(&coordinator.view) {
                assert_eq!(
                    subscriber.records,
                    coordinator.snapshot(&request),
                    "seed {seed}: {request:?}"
                );
            } else {
                let from = subscriber.token.unwrap_or_default().next();
                let has_new_roles = request.account.is_some() && state.access_changed() >= from;
                assert!(
                    has_new_roles || from < state.history().oldest(),
                    "seed {seed}: ended without a cause"
                );
                *subscriber = coordinator.subscribe(&request, None);
            }
        }
    }
}

fn parent(key: &Key, record: &Record) -> Option<Key> {
    let of_kind = |kind| Key { kind, bytes: key.bytes.clone() };
    Some(match record {
        Record::PartitionStatus(_) | Record::Throughput(_) | Record::Replicas(_) => {
            of_kind(Kind::Partition)
        }
        Record::ConnectionStatus(_) => of_kind(Kind::Connection),
        Record::AllocationStatus(_) => of_kind(Kind::Allocation),
        Record::PoolUnits(_) => of_kind(Kind::Pool),
        Record::Described(_) => of_kind(Kind::Network),
        Record::Allocation(allocation) => match &allocation.holder {
            quorate_core::Holder::Partition(id) => Key::partition(id),
            quorate_core::Holder::Session(_) => return None,
        },
        Record::Load(_) => match LoadId::parse(&key.text())? {
            LoadId::Worker(_) => of_kind(Kind::Worker),
            LoadId::Partition(_) => of_kind(Kind::Partition),
            LoadId::Connection(_) => of_kind(Kind::Connection),
            LoadId::Allocation(id) => Key::allocation(&id),
        },
        _ => return None,
    })
}

#[test]
fn a_companion_matches_wherever_its_parent_does() {
    let mut reached = BTreeSet::new();
    for seed in seeds() {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut coordinator = Coordinator::new();
        for _ in 0..300 {
            coordinator.advance(random);
            let filter = Filter {
                kinds: Kind::ALL.into(),
                key_prefix: "".into(),
                ..Request::any(random).filter
            };
            let request = Request { filter, account: None, on_loss: OnLoss::End };
            let shown = coordinator.snapshot(&request);
            for (key, record) in coordinator.view.state.records() {
                let Some(parent) = parent(key, &record.value) else { continue };
                let is_expected = shown.contains_key(&parent)
                    || request.filter.matches_record(key, &record.value);
                assert_eq!(
                    shown.contains_key(key),
                    is_expected,
                    "seed {seed}: {key} in {request:?}"
                );
                if is_expected && request.filter.worker.is_some() {
                    reached.insert((parent.kind, key.kind));
                }
            }
        }
    }
    // Five kinds under a partition, two under a connection and under an allocation, and a worker's load.
    assert!(seeds().count() < 12 || reached.len() == 10, "the workload reached only {reached:?}");
}
