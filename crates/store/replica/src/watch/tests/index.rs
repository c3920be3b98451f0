//! Whom the index wakes, and which revisions it lets them skip.

use proptest::{collection::vec, prelude::*};

use super::*;
use crate::watch::index::{Interest, Listener};

fn range() -> impl Strategy<Value = KeyRange> {
    let (kind, text) = (Kind::Entry, || "[a-c]{0,3}".prop_map(bytes::Bytes::from));
    prop_oneof![
        text().prop_map(|key| KeyRange::Single(Key::entry(key))),
        text().prop_map(move |prefix| KeyRange::Prefix(kind, prefix)),
        (text(), text()).prop_map(move |(start, end)| KeyRange::Bounds { kind, start, end }),
    ]
}

/// Subscribes one listener to a prefix with this many watches.
fn crowd(index: &Index, prefix: &'static str, watches: i64) -> (Arc<Listener>, Vec<Interest>) {
    let (listener, topic) =
        (Arc::default(), Topic::of_range(KeyRange::Prefix(Kind::Entry, prefix.into())));
    let interests = (0..watches).map(|id| index.subscribe(topic.clone(), &listener, id)).collect();
    (listener, interests)
}

#[test]
fn a_popular_topic_pauses_and_delays_no_other() {
    let (mut log, index, start) = (Log::new(), Index::new(Revision(0)), Instant::now());
    let (popular, interests) = crowd(&index, "popular", 600);
    let (lock, _interest) = crowd(&index, "lock", 1);
    log.put("popular", "1");
    assert_eq!(index.dispatch(log.state(), start), 600);
    assert_eq!(popular.take().len(), 600);

    for _ in 0..3 {
        log.put("popular", "2");
        log.put("lock", "2");
        assert_eq!(index.dispatch(log.state(), start), 1);
        assert_eq!((lock.take().len(), interests[0].candidates().through), (1, Revision(1)));
    }

    // A watch of etcd's API reads up to the newest revision, even if it has not been woken.
    let read = interests[0].candidates().events(log.state(), Revision(1), log.revision()).count();
    assert_eq!(read, log.events.len(), "each revision is read once");

    let due = index.next_due().unwrap();
    assert_eq!(due - start, Duration::from_millis(90));
    assert_eq!(index.dispatch(log.state(), due), 600);
    assert_eq!(interests[0].candidates().through, log.revision());
}

#[test]
fn different_topics_that_share_a_key_pause_together() {
    let (mut log, index, start) = (Log::new(), Index::new(Revision(0)), Instant::now());
    let key = "0123456789";
    let crowds: Vec<_> = (1..=10).map(|length| crowd(&index, &key[..length], 1)).collect();
    for expected in [10, 0] {
        log.put(key, "v");
        assert_eq!(index.dispatch(log.state(), start), expected);
        crowds.iter().for_each(|(listener, _)| drop(listener.take()));
    }
    assert_eq!(index.dispatch(log.state(), index.next_due().unwrap()), 10);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..Default::default() })]

    #[test]
    fn exactly_the_touched_watches_wake_and_skip_no_change(
        ranges in vec(range(), 1..30),
        batches in vec(vec("[a-c]{1,4}", 1..5), 1..60),
    ) {
        let (mut log, index, listener) = (Log::new(), Index::new(Revision(0)), Arc::default());
        let subscribe = |(id, range): (i64, &KeyRange)| {
            index.subscribe(Topic::of_range(range.clone()), &listener, id)
        };
        let interests: Vec<_> = (0..).zip(&ranges).map(subscribe).collect();
        for keys in batches {
            keys.iter().for_each(|key| log.put(key, "v"));
            let is_touched =
                |range: &KeyRange| keys.iter().any(|key| range.contains(&Key::entry(key.clone())));
            let touched: Vec<i64> =
                (0..).zip(&ranges).filter(|it| is_touched(it.1)).map(|it| it.0).collect();
            prop_assert_eq!(index.dispatch_all(log.state()), touched.len());
            prop_assert_eq!(Vec::from_iter(listener.take()), touched);
        }
        for (range, interest) in ranges.iter().zip(interests) {
            let matches = |event: &&Arc<Event>| range.contains(&event.changes[0].key);
            let candidates = interest.candidates();
            let read = || candidates.events(log.state(), Revision(1), log.revision());
            prop_assert!(read().filter(matches).eq(log.events.iter().filter(matches)));
            let count = read().filter(matches).count();
            prop_assert!(candidates.spans.len() <= 16 && (count >= 16 || read().count() == count));
        }
        prop_assert!(index.is_empty());
    }
}
