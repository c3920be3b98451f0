//! A worker's ownership loop: its events, its retries, and its recovery from lost watches and sessions.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_client::{
    Client, Error, Ownership, OwnershipEvent, Reason, SessionLoss, SessionOptions, WorkerProfile,
    internal::{Holder, HolderOptions, OnRejection},
    sessions::session::Clock,
};
use quorate_core::{Epoch, Name, PartitionId, RestoreEpoch, Revision};
use quorate_proto::{ErrorDetails, v1, v1::watch_request::Start as Sent};
use quorate_testkit::internal::{simulated, soon};
use tokio::time::{Instant, timeout};
use tonic::Status;

use crate::scripted::{
    endpoints::{client_with, without_deduplication},
    messages::{event, lost, message, token},
    server::{Asked, Behaviour, Coordinator, End, Step, header},
};

/// The default.
const TTL: Duration = Duration::from_secs(10);
/// How long a test expects no event. A silent watch would reconnect later, and take a step of the script.
const QUIET: Duration = Duration::from_secs(1);

fn own(client: &Client) -> Ownership {
    let profile = WorkerProfile { address: "w1:7400".into(), ..WorkerProfile::default() };
    client.own_partitions(&Name::new("w1").unwrap(), profile, SessionOptions::default())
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
    soon("an ownership event", ownership.next()).await
}

/// Returns the next events as text.
async fn next_events(ownership: &mut Ownership, count: usize) -> Vec<String> {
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

/// Guarantee 20.
#[tokio::test(crate = "simulated")]
async fn a_release_waits_for_the_worker_and_is_retried_until_it_succeeds() {
    use v1::PartitionState::{Assigned, Releasing};
    let mut events = snapshot(2, vec![]);
    events.push(changes(3, vec![partition(0, 3, Assigned)]));
    events.push(changes(4, vec![partition(0, 3, Releasing)]));
    let one = Coordinator::new([
        Step::Answer(header(2)),
        Step::Stream(vec![message(events, Some(4))], End::Hang),
        Step::Fail(Status::unavailable("broken off")),
        Step::Answer(header(5)),
    ]);
    let mut ownership = own(&without_deduplication(&[one.endpoint()]));
    assert_eq!(next_events(&mut ownership, 2).await, ["registered 0.1", "assigned net/0 0.3"]);
    let OwnershipEvent::ReleaseRequested(partition) = next(&mut ownership).await.unwrap() else {
        panic!("no release was requested");
    };
    // There is no event and no release until the worker has stopped its work.
    timeout(QUIET, ownership.next()).await.unwrap_err();
    assert!(partition.may_act() && releases(&one).is_empty());
    ownership.release(&partition);
    assert!(!partition.may_act());
    soon("the ownership ends", partition.ended()).await;
    assert_eq!(next_events(&mut ownership, 1).await, ["released net/0 0.3"]);
    assert_eq!(releases(&one), [3, 3], "the first attempt failed");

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

#[tokio::test(crate = "simulated")]
async fn a_broken_watch_resumes_and_a_resync_reports_only_the_differences() {
    use v1::PartitionState::{Assigned, Deleted};
    let mut events = snapshot(3, vec![partition(0, 3, Assigned), partition(1, 3, Assigned)]);
    events.push(changes(5, vec![partition(0, 5, Assigned)]));
    let mut resync = vec![event(v1::EventType::Resync, 9)];
    resync.extend(snapshot(9, vec![partition(0, 5, Assigned), partition(2, 8, Deleted)]));
    let one = Coordinator::new([
        Step::Answer(header(2)),
        Step::Stream(vec![message(events, Some(5))], lost()),
        Step::Stream(vec![message(resync, Some(9))], End::Hang),
    ]);
    let mut ownership = own(&without_deduplication(&[one.endpoint()]));
    let expected =
        ["registered 0.1", "assigned net/0 0.3", "assigned net/1 0.3", "changed net/0 0.5"];
    assert_eq!(next_events(&mut ownership, 4).await, expected);
    // Partition 0 is unchanged, so it gets no event.
    assert_eq!(next_events(&mut ownership, 2).await, ["deleted net/2 0.8", "lost net/1 0.3"]);
    assert_eq!(one.watches()[1].start, Some(Sent::Resume(token(5))));
}

/// Guarantee 21.
#[tokio::test(crate = "simulated")]
async fn a_lost_session_ends_all_ownerships_and_the_worker_registers_again() {
    use v1::PartitionState::Assigned;
    let taken = || Step::Fail(ErrorDetails::new(Reason::AlreadyExists, "w1 lives").into());
    let granted = || snapshot(3, vec![partition(0, 3, Assigned)]);
    let one = Coordinator::new([
        Step::Answer(header(2)),
        Step::Stream(vec![message(granted(), Some(3))], End::Hang),
        taken(),
        taken(),
        Step::Answer(header(4)),
        // The cluster has not yet granted anything to the new session.
        Step::Stream(vec![message(granted(), Some(4))], End::Hang),
    ]);
    let mut ownership = own(&without_deduplication(&[one.endpoint()]));
    next_events(&mut ownership, 1).await;
    let OwnershipEvent::Assigned(partition) = next(&mut ownership).await.unwrap() else {
        panic!("nothing was assigned");
    };
    one.behave(Behaviour::Silent);
    // The ownership ends even though the loop is not polled.
    soon("the ownership ends", partition.ended()).await;
    assert!(!partition.may_act());
    let event = next(&mut ownership).await.unwrap();
    assert!(matches!(event, OwnershipEvent::SessionLost(SessionLoss::Unheard)), "{event:?}");
    one.behave(Behaviour::Answer);
    assert_eq!(
        next_events(&mut ownership, 1).await,
        ["registered 0.2"],
        "it waited until its name was free"
    );
    timeout(QUIET, ownership.next()).await.expect_err("nothing is owned");
    ownership.release(&partition);
    timeout(QUIET, ownership.next()).await.expect_err("nothing is released");
    assert!(releases(&one).is_empty());
}

#[tokio::test(crate = "simulated")]
async fn a_rejected_watch_or_release_is_an_error_and_the_next_call_retries() {
    use v1::PartitionState::Assigned;
    let refused = || Step::Fail(ErrorDetails::new(Reason::InvalidField, "no").into());
    let owned = message(snapshot(3, vec![partition(0, 3, Assigned)]), Some(3));
    let one = Coordinator::new([
        Step::Answer(header(2)),
        refused(),
        Step::Stream(vec![owned], End::Hang),
        refused(),
        Step::Answer(header(4)),
    ]);
    let mut ownership = own(&without_deduplication(&[one.endpoint()]));
    next_events(&mut ownership, 1).await;
    assert_eq!(next(&mut ownership).await.unwrap_err().reason(), Some(Reason::InvalidField));
    let OwnershipEvent::Assigned(partition) = next(&mut ownership).await.unwrap() else {
        panic!("nothing was assigned");
    };
    ownership.release(&partition);
    assert_eq!(next(&mut ownership).await.unwrap_err().reason(), Some(Reason::InvalidField));
    assert_eq!(next_events(&mut ownership, 1).await, ["released net/0 0.3"]);
}

#[tokio::test(crate = "simulated")]
async fn a_worker_name_in_use_is_an_error_and_the_next_call_retries() {
    let taken = Step::Fail(ErrorDetails::new(Reason::AlreadyExists, "w1 lives").into());
    let one = Coordinator::new([taken]);
    let mut ownership = own(&without_deduplication(&[one.endpoint()]));
    let error = next(&mut ownership).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::AlreadyExists));
    assert_eq!(next_events(&mut ownership, 1).await, ["registered 0.1"], "under the same session");
}

#[tokio::test(crate = "simulated")]
async fn a_release_pauses_between_retries_and_fails_on_another_cluster() {
    let broken = || Step::Fail(Status::unavailable("broken off"));
    let restored =
        Step::Answer(v1::ResponseHeader { cluster_id: 0xc2, restore_epoch: 1, ..header(6) });
    let one = Coordinator::new([broken(), broken(), Step::Answer(header(5)), restored]);
    let client = without_deduplication(&[one.endpoint()]);
    let id = PartitionId::new(Name::new("net").unwrap(), 0);
    let epoch = Epoch { restore: RestoreEpoch(0), revision: Revision(3) };
    let started = Instant::now();
    client.release_for_certain(&id, epoch).await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(400));
    let released = soon("the release fails", client.release_for_certain(&id, epoch)).await;
    assert_eq!(released.unwrap_err().reason(), Some(Reason::WrongCluster));
}

/// A lease clock that the test advances, as a suspend of the machine does.
#[derive(Debug, Default)]
struct ManualClock(Mutex<Duration>);

impl Clock for ManualClock {
    fn now(&self) -> Duration {
        *self.0.lock()
    }
}

/// Guarantee 13.
#[tokio::test(crate = "simulated")]
async fn a_suspend_beyond_the_lease_discards_the_pending_events() {
    use v1::PartitionState::Assigned;
    let events = snapshot(3, vec![partition(0, 3, Assigned), partition(1, 3, Assigned)]);
    let stream = Step::Stream(vec![message(events, Some(3))], End::Hang);
    let one = Coordinator::new([Step::Answer(header(2)), stream]);
    let clock = Arc::new(ManualClock::default());
    let client = client_with(&[one.endpoint()], |config| {
        // The script expects that the worker's session is the first one.
        (config.clock, config.exactly_once) = (clock.clone(), false);
    });
    let mut ownership = own(&client);
    assert_eq!(next_events(&mut ownership, 2).await, ["registered 0.1", "assigned net/0 0.3"]);
    *clock.0.lock() += TTL;
    let event = next(&mut ownership).await.unwrap();
    assert!(matches!(event, OwnershipEvent::SessionLost(SessionLoss::Unheard)), "{event:?}");
}

#[tokio::test(crate = "simulated")]
async fn a_worker_watches_all_kinds_on_a_coordinator_that_does_not_know_holdings() {
    let unknown = quorate_proto::ConvertError::new("filter.kinds[1]", "unknown kind 31");
    let granted = snapshot(3, vec![partition(0, 3, v1::PartitionState::Assigned)]);
    let one = Coordinator::new([
        Step::Answer(header(2)),
        Step::Fail(unknown.into()),
        Step::Stream(vec![message(granted, Some(3))], End::Hang),
    ]);
    let mut ownership = own(&without_deduplication(&[one.endpoint()]));
    assert_eq!(next_events(&mut ownership, 2).await, ["registered 0.1", "assigned net/0 0.3"]);
    let filter = one.watches()[1].filter.clone().unwrap();
    assert_eq!((filter.kinds, filter.worker), (vec![], "w1".to_owned()));
}

fn holder(coordinator: &Coordinator, on_rejection: OnRejection) -> Holder {
    let ownership = own(&without_deduplication(&[coordinator.endpoint()]));
    Holder::new(ownership, HolderOptions { on_rejection, ..HolderOptions::default() })
}

#[tokio::test(crate = "simulated")]
async fn a_denied_registration_is_final_unless_the_holder_retries() {
    for policy in [OnRejection::Fail, OnRejection::FailIfLasting, OnRejection::Retry] {
        let one = Coordinator::new([]);
        one.refuse_to_open([Status::permission_denied("no role")]);
        let mut holder = holder(&one, policy);
        let advanced = soon("the denial", holder.advance(true)).await;
        assert_eq!(advanced.is_ok(), policy == OnRejection::Retry, "{policy:?}");
        assert!(holder.take_denial().is_some());
    }
}
