//! Monotonic reads (guarantees 3 and 4), and responses from another cluster (10).

use futures::TryStreamExt as _;
use quorate_client::{ErrorKind, Reason, entries};
use quorate_core::Revision;
use quorate_proto::v1;
use quorate_testkit::internal::simulated;

use crate::scripted::{
    endpoints::{client, without_deduplication},
    server::{Asked, Coordinator, Step, header},
};

/// The consistency level and minimum revision of the last read.
fn read_as(coordinator: &Coordinator) -> (v1::Consistency, u64) {
    let Some(Asked::Range(request)) = coordinator.asked().pop() else { panic!("no range") };
    let read = request.read.unwrap();
    (read.consistency(), read.min_revision)
}

#[tokio::test(crate = "simulated")]
async fn a_local_read_requires_the_highest_revision_that_the_client_has_seen() {
    let one = Coordinator::new([
        Step::Answer(header(0)),
        Step::Answer(header(5)),
        Step::Answer(header(6)),
        Step::Answer(header(6)),
        Step::Answer(header(9)),
    ]);
    let client = client(&[one.endpoint()]);
    client.get("k").local().await.unwrap();
    assert_eq!(read_as(&one), (v1::Consistency::Local, 0), "nothing was seen yet");

    client.put("k", "v").await.unwrap();
    client.get("k").local().await.unwrap();
    assert_eq!(read_as(&one), (v1::Consistency::AtLeast, 5));
    assert_eq!(client.seen_revision(), Revision(6));

    client.get("k").at_least(Revision(3)).await.unwrap();
    assert_eq!(read_as(&one), (v1::Consistency::AtLeast, 6));
    client.get("k").at_least(Revision(9)).await.unwrap();
    assert_eq!(read_as(&one), (v1::Consistency::AtLeast, 9));
    // The script has ended, so all further responses are at revision 1.
    client.get("k").at_least(Revision(9)).await.unwrap_err();
}

#[tokio::test(crate = "simulated")]
async fn a_stale_response_is_discarded_and_the_read_is_retried() {
    let stale = Coordinator::new([Step::Answer(header(5)), Step::Answer(header(4))]);
    let fresh = Coordinator::new([Step::Answer(header(5))]);
    let client = without_deduplication(&[stale.endpoint(), fresh.endpoint()]);
    client.put("k", "v").await.unwrap();
    let read = client.get("k").await.unwrap();
    assert_eq!(read.revision(), Revision(5));
    assert_eq!((stale.asked().len(), fresh.asked().len()), (2, 1));
}

#[tokio::test(crate = "simulated")]
async fn clones_of_a_client_share_the_highest_seen_revision() {
    let one = Coordinator::new([Step::Answer(header(5)), Step::Answer(header(5))]);
    let client = client(&[one.endpoint()]);
    client.clone().put("k", "v").await.unwrap();
    client.get("k").local().await.unwrap();
    assert_eq!(read_as(&one), (v1::Consistency::AtLeast, 5));
}

#[tokio::test(crate = "simulated")]
async fn a_cluster_that_raises_its_restore_epoch_stays_the_same_cluster() {
    let switched = v1::ResponseHeader { restore_epoch: 1, ..header(50) };
    let one = Coordinator::new([Step::Answer(header(5)), Step::Answer(switched)]);
    let client = without_deduplication(&[one.endpoint()]);
    client.get("k").await.unwrap();
    client.get("k").await.unwrap();
    assert_eq!(client.seen_revision(), Revision(50));
}

#[tokio::test(crate = "simulated")]
async fn a_response_from_another_cluster_is_an_error() {
    let others = [
        v1::ResponseHeader { cluster_id: 0xc2, ..header(50) },
        v1::ResponseHeader { cluster_id: 0xc2, restore_epoch: 1, ..header(50) },
    ];
    for other in others {
        let steps = [Step::Answer(header(5)), Step::Answer(other), Step::Answer(other)];
        let one = Coordinator::new(steps);
        let client = without_deduplication(&[one.endpoint()]);
        client.get("k").await.unwrap();
        let error = client.get("k").await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::WrongCluster));
        assert_eq!(error.kind(), ErrorKind::Rejected);
        let error = client.put("k", "v").await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::WrongCluster));
        assert_eq!(error.kind(), ErrorKind::OutcomeUnknown, "something was written somewhere");
        assert_eq!(client.seen_revision(), Revision(5));
    }
}

#[tokio::test(crate = "simulated")]
async fn a_page_starts_after_the_last_key_and_at_the_revision_of_the_previous_page() {
    let record = |key: &'static str| v1::Record {
        key: Some(v1::Key { kind: v1::Kind::Entry.into(), key: key.into() }),
        created: 1,
        modified: 1,
        version: 1,
        value: Some(v1::record::Value::Entry("v".into())),
        ..v1::Record::default()
    };
    let page = |revision, keys: &[&'static str], more| {
        Step::Range(v1::RangeResponse {
            header: Some(header(revision)),
            records: keys.iter().map(|key| record(key)).collect(),
            more,
            count: 3,
        })
    };
    let one = Coordinator::new([page(4, &["p/a", "p/b"], true), page(6, &["p/c"], false)]);
    let client = client(&[one.endpoint()]);
    let pages: Vec<_> = client.range(entries("p/")).limit(2).pages().try_collect().await.unwrap();
    let keys = pages.iter().flat_map(|page| &page.value.records).map(|(key, _)| key.bytes.clone());
    assert_eq!(keys.collect::<Vec<_>>(), ["p/a", "p/b", "p/c"]);
    assert_eq!(read_as(&one), (v1::Consistency::AtLeast, 4));
    let Some(Asked::Range(second)) = one.asked().pop() else { panic!("no range") };
    let bounds = v1::KeyBounds { start: "p/b\0".into(), end: "p0".into() };
    assert_eq!(second.selector.unwrap().target, Some(v1::selector::Target::Bounds(bounds)));
    assert_eq!(second.limit, 2);
}
