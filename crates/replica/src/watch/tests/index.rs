//! Whom the index wakes, and which revisions it lets them skip.

use proptest::{collection::vec, prelude::*};

use super::*;

fn range() -> impl Strategy<Value = KeyRange> {
    let (kind, text) = (Kind::Entry, || "[a-c]{0,3}".prop_map(bytes::Bytes::from));
    prop_oneof![
        text().prop_map(|key| KeyRange::Single(Key::entry(key))),
        text().prop_map(move |prefix| KeyRange::Prefix(kind, prefix)),
        (text(), text()).prop_map(move |(start, end)| KeyRange::Bounds { kind, start, end }),
    ]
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
            index.subscribe(Topic::Ranges(vec![range.clone()]), &listener, id)
        };
        let interests: Vec<_> = (0..).zip(&ranges).map(subscribe).collect();
        for keys in batches {
            keys.iter().for_each(|key| log.put(key, "v"));
            let is_touched =
                |range: &KeyRange| keys.iter().any(|key| range.contains(&Key::entry(key.clone())));
            let touched: Vec<i64> =
                (0..).zip(&ranges).filter(|it| is_touched(it.1)).map(|it| it.0).collect();
            prop_assert_eq!(index.dispatch(log.state()), touched.len());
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
