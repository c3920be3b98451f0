//! The ownership loop of a worker: what it tells, what it waits for, what it survives.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_client::{
    Client, ClientConfig, Error, Ownership, OwnershipEvent, Reason, SessionLoss, SessionOptions,
    WorkerProfile, session::Clock,
};
use quorate_core::{Epoch, Name, PartitionId, RestoreEpoch, Revision};
use quorate_proto::{ErrorDetails, v1, v1::watch_request::Start as Sent};
use tokio::time::{Instant, timeout};
use tonic::Status;

use crate::scripted::{
    messages::{event, lost, message, token},
    server::{Asked, Behaviour, Coordinator, End, Step, client, config, header},
};

const TTL: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(20);

fn own(client: &Client, ttl: Duration) -> Ownership {
    let profile = WorkerProfile { address: "w1:7400".into(), ..WorkerProfile::default() };
    client.own_partitions(&Name::new("w1").unwrap(), profile, SessionOptions::new(ttl))
}

/// A partition of worker w1, granted to its first session.
fn partition(index: u32, epoch: u64, state: v1::PartitionState) -> v1::Record {
    let epoch = Some(v1::Epoch { restore: 0, revision: epoch });
    let partition = v1::Partition {
        network: "net".into(),
        index,
        processes: vec![v1::PlacedProcess { id: "p".into(), parallelism: 1 }],
        owner: "w1".into(),
        owner_session: Some(v1::SessionId { restore: 0, revision: 1 }),
        epoch,
        state: state.into(),
        ..v1::Partition::default()
    };
    v1::Record {
        key: Some(v1::Key { kind: v1::Kind::Partition.into(), key: format!("net/{index}").into() }),
        created: 1,
        modified: 1,
        version: 1,
        value: Some(v1::record::Value::Partition(partition)),
        ..v1::Record::default()
    }
}

fn changes(revision: u64, records: Vec<v1::Record>) -> v1::Event {
    let op = v1::ChangeOp::Put.into();
    let change = |record| v1::Change { op, created: false, record: Some(record), previous: None };
    let changes = records.into_iter().map(change).collect();
    v1::Event { changes, ..event(v1::EventType::Changes, revision) }
}

fn snapshot(revision: u64, records: Vec<v1::Record>) -> Vec<v1::Event> {
    let listed = v1::Event { records, ..event(v1::EventType::Snapshot, revision) };
    vec![listed, event(v1::EventType::SnapshotEnd, revision)]
}

async fn next(ownership: &mut Ownership) -> Result<OwnershipEvent, Error> {
    timeout(PATIENCE, ownership.next()).await.expect("an event comes")
}

/// The next events in short.
async fn told(ownership: &mut Ownership, count: usize) -> Vec<String> {
    let mut all = Vec::new();
    for _ in 0..count {
        let (what, partition) = match next(ownership).await.unwrap() {
            OwnershipEvent::Registered(session) => {
                all.push(format!("registered {session}"));
                continue;
            }
            OwnershipEvent::Assigned(partition) => ("assigned", partition),
            OwnershipEvent::Changed(partition) => ("changed", partition),
            OwnershipEvent::ReleaseRequested(partition) => ("release", partition),
            OwnershipEvent::Deleted(partition) => ("deleted", partition),
            OwnershipEvent::Released(partition) => ("released", partition),
            OwnershipEvent::Lost(partition) => ("lost", partition),
            other => panic!("{other:?}"),
        };
        all.push(format!("{what} {} {}", partition.id(), partition.epoch()));
    }
    all
}

fn releases(coordinator: &Coordinator) -> Vec<u64> {
    let release = |asked| match asked {
        Asked::Release(request) => request.epoch.map(|epoch| epoch.revision),
        _ => None,
    };
    coordinator.asked().into_iter().filter_map(release).collect()
}

#[tokio::test]
async fn a_partition_is_released_when_it_has_stopped_and_until_that_is_known() {
    use v1::PartitionState::{Assigned, Releasing};
    let mut events = snapshot(2, vec![]);
    events.push(changes(3, vec![partition(0, 3, Assigned)]));
    events.push(changes(4, vec![partition(0, 3, Releasing)]));
    let one = Coordinator::start([
        Step::Answer(header(2)),
        Step::Stream(vec![message(events, Some(4))], End::Hang),
        Step::Fail(Status::unavailable("broken off")),
        Step::Answer(header(5)),
    ])
    .await;
    let mut ownership = own(&client(&[one.endpoint()]), PATIENCE);
    assert_eq!(told(&mut ownership, 2).await, ["registered 0.1", "assigned net/0 0.3"]);
    let OwnershipEvent::ReleaseRequested(partition) = next(&mut ownership).await.unwrap() else {
        panic!("it is asked for");
    };
    // Nothing more is to be heard or sent until the worker has stopped.
    timeout(Duration::from_millis(100), ownership.next()).await.unwrap_err();
    assert!(partition.may_act() && releases(&one).is_empty());
    ownership.release(&partition);
    assert!(!partition.may_act());
    timeout(PATIENCE, partition.ended()).await.unwrap();
    assert_eq!(told(&mut ownership, 1).await, ["released net/0 0.3"]);
    assert_eq!(releases(&one), [3, 3], "the first had no answer");

    let registered = one.asked().into_iter().find_map(|asked| match asked {
        Asked::Register(request) => Some((request.name, request.address)),
        _ => None,
    });
    assert_eq!(registered, Some(("w1".to_owned(), "w1:7400".to_owned())));
    ownership.leave().await.unwrap();
    let first = Some(v1::SessionId { restore: 0, revision: 1 });
    let left = one.asked().into_iter().find_map(|asked| match asked {
        Asked::Leave(request) => Some((request.name, request.session)),
        _ => None,
    });
    assert_eq!(left, Some(("w1".to_owned(), first)));
    assert_eq!(one.closed(), Vec::from_iter(first));
}

#[tokio::test]
async fn a_lost_stream_goes_on_and_lost_history_tells_the_difference() {
    use v1::PartitionState::{Assigned, Deleted};
    let mut events = snapshot(3, vec![partition(0, 3, Assigned), partition(1, 3, Assigned)]);
    events.push(changes(5, vec![partition(0, 5, Assigned)]));
    let mut resync = vec![event(v1::EventType::Resync, 9)];
    resync.extend(snapshot(9, vec![partition(0, 5, Assigned), partition(2, 8, Deleted)]));
    let one = Coordinator::start([
        Step::Answer(header(2)),
        Step::Stream(vec![message(events, Some(5))], lost()),
        Step::Stream(vec![message(resync, Some(9))], End::Hang),
    ])
    .await;
    let mut ownership = own(&client(&[one.endpoint()]), PATIENCE);
    let expected =
        ["registered 0.1", "assigned net/0 0.3", "assigned net/1 0.3", "changed net/0 0.5"];
    assert_eq!(told(&mut ownership, 4).await, expected);
    // Partition 0 goes on as if nothing had happened.
    assert_eq!(told(&mut ownership, 2).await, ["deleted net/2 0.8", "lost net/1 0.3"]);
    assert_eq!(one.watches()[1].start, Some(Sent::Resume(token(5))));
}

#[tokio::test]
async fn a_lost_session_ends_everything_and_the_worker_registers_anew() {
    use v1::PartitionState::Assigned;
    let taken = || Step::Fail(ErrorDetails::new(Reason::AlreadyExists, "w1 lives").into());
    let granted = || snapshot(3, vec![partition(0, 3, Assigned)]);
    let one = Coordinator::start([
        Step::Answer(header(2)),
        Step::Stream(vec![message(granted(), Some(3))], End::Hang),
        taken(),
        taken(),
        Step::Answer(header(4)),
        // The cluster has not yet granted anything to the new session.
        Step::Stream(vec![message(granted(), Some(4))], End::Hang),
    ])
    .await;
    let mut ownership = own(&client(&[one.endpoint()]), TTL);
    told(&mut ownership, 1).await;
    let OwnershipEvent::Assigned(partition) = next(&mut ownership).await.unwrap() else {
        panic!("it is assigned");
    };
    one.behave(Behaviour::Silent);
    // Nobody asks the loop meanwhile.
    timeout(PATIENCE, partition.ended()).await.unwrap();
    assert!(!partition.may_act());
    let event = next(&mut ownership).await.unwrap();
    assert!(matches!(event, OwnershipEvent::SessionLost(SessionLoss::Unheard)), "{event:?}");
    one.behave(Behaviour::Answer);
    assert_eq!(told(&mut ownership, 1).await, ["registered 0.2"], "it waited for its name");
    timeout(Duration::from_millis(200), ownership.next()).await.expect_err("nothing is owned");
    ownership.release(&partition);
    timeout(Duration::from_millis(50), ownership.next()).await.expect_err("nothing is released");
    assert!(releases(&one).is_empty());
}

#[tokio::test]
async fn what_is_refused_is_an_error_and_the_next_call_tries_again() {
    use v1::PartitionState::Assigned;
    let refused = || Step::Fail(ErrorDetails::new(Reason::InvalidField, "no").into());
    let owned = message(snapshot(3, vec![partition(0, 3, Assigned)]), Some(3));
    let one = Coordinator::start([
        Step::Answer(header(2)),
        refused(),
        Step::Stream(vec![owned], End::Hang),
        refused(),
        Step::Answer(header(4)),
    ])
    .await;
    let mut ownership = own(&client(&[one.endpoint()]), PATIENCE);
    told(&mut ownership, 1).await;
    assert_eq!(next(&mut ownership).await.unwrap_err().reason(), Some(Reason::InvalidField));
    let OwnershipEvent::Assigned(partition) = next(&mut ownership).await.unwrap() else {
        panic!("it is assigned");
    };
    ownership.release(&partition);
    assert_eq!(next(&mut ownership).await.unwrap_err().reason(), Some(Reason::InvalidField));
    assert_eq!(told(&mut ownership, 1).await, ["released net/0 0.3"]);
}

#[tokio::test]
async fn a_name_that_is_taken_is_an_error_and_the_next_call_tries_again() {
    let taken = Step::Fail(ErrorDetails::new(Reason::AlreadyExists, "w1 lives").into());
    let one = Coordinator::start([taken]).await;
    let mut ownership = own(&client(&[one.endpoint()]), PATIENCE);
    let error = next(&mut ownership).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::AlreadyExists));
    assert_eq!(told(&mut ownership, 1).await, ["registered 0.1"], "under the same session");
}

#[tokio::test]
async fn a_release_pauses_between_retries_and_fails_on_another_cluster() {
    let broken = || Step::Fail(Status::unavailable("broken off"));
    let restored = Step::Answer(v1::ResponseHeader { restore_epoch: 1, ..header(6) });
    let one = Coordinator::start([broken(), broken(), Step::Answer(header(5)), restored]).await;
    let client = client(&[one.endpoint()]);
    let id = PartitionId { network: Name::new("net").unwrap(), index: 0 };
    let epoch = Epoch { restore: RestoreEpoch(0), revision: Revision(3) };
    let started = Instant::now();
    client.release_for_certain(&id, epoch).await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(400));
    let released = timeout(PATIENCE, client.release_for_certain(&id, epoch)).await.unwrap();
    assert_eq!(released.unwrap_err().reason(), Some(Reason::WrongCluster));
}

/// A clock that the test can move on: the machine slept.
#[derive(Debug, Default)]
struct HandClock(Mutex<Duration>);

impl Clock for HandClock {
    fn now(&self) -> Duration {
        *self.0.lock()
    }
}

#[tokio::test]
async fn a_worker_that_slept_is_told_nothing_from_before() {
    use v1::PartitionState::Assigned;
    let events = snapshot(3, vec![partition(0, 3, Assigned), partition(1, 3, Assigned)]);
    let stream = Step::Stream(vec![message(events, Some(3))], End::Hang);
    let one = Coordinator::start([Step::Answer(header(2)), stream]).await;
    let clock = Arc::new(HandClock::default());
    let config = ClientConfig { clock: clock.clone(), ..config(&[one.endpoint()]) };
    let client = Client::new(config.without_exactly_once()).unwrap();
    let mut ownership = own(&client, PATIENCE);
    assert_eq!(told(&mut ownership, 2).await, ["registered 0.1", "assigned net/0 0.3"]);
    *clock.0.lock() += PATIENCE;
    let event = next(&mut ownership).await.unwrap();
    assert!(matches!(event, OwnershipEvent::SessionLost(SessionLoss::Unheard)), "{event:?}");
}
