//! Compares the map with a `BTreeMap`, and checks the shape of its trees.

use std::{cell::Cell, collections::BTreeMap};

use proptest::prelude::*;

use super::{
    node::{Items, KEYS_MAX},
    *,
};

type Model = BTreeMap<Key, u32>;

/// Writes or removes the keys of a run of numbers.
#[derive(Debug, Clone)]
struct Run {
    kind: Kind,
    prefix: Vec<u8>,
    numbers: Vec<u32>,
    value: Option<u32>,
}

impl Run {
    /// The digits include both extreme bytes, and many keys are prefixes of others.
    fn keys(&self) -> impl Iterator<Item = Key> {
        self.numbers.iter().map(|number| {
            let digits = format!("{number:o}");
            let digits =
                digits.bytes().skip(1).map(|it| b"\0\x01\x08/ab\xfe\xff"[usize::from(it - b'0')]);
            Key { kind: self.kind, bytes: self.prefix.iter().copied().chain(digits).collect() }
        })
    }
}

fn run() -> impl Strategy<Value = Run> {
    let kind = prop::sample::select(vec![Kind::Entry, Kind::Entry, Kind::Partition, Kind::Policy]);
    // Around the lengths of a head and of the longest prefix.
    let prefix = prop::sample::select(vec![0, 0, 0, 5, 61, 70]).prop_map(|len| vec![b'a'; len]);
    let ordered = (0..2_000_u32, 0..1_500_u32, 1..4_usize, any::<bool>()).prop_map(
        |(first, count, step, descends)| {
            let numbers = (first..first + count).step_by(step);
            if descends { numbers.rev().collect() } else { numbers.collect() }
        },
    );
    let scattered = prop::collection::vec(prop_oneof![0..3_500_u32, any::<u32>()], 0..100);
    let numbers = prop_oneof![ordered, scattered];
    (kind, prefix, numbers, prop::option::of(0..2_u32))
        .prop_map(|(kind, prefix, numbers, value)| Run { kind, prefix, numbers, value })
}

/// Checks the invariants of a subtree, and returns its number of nodes.
fn check<V>(node: &Node<V>) -> usize {
    let keys = node.keys();
    assert!((1..=KEYS_MAX).contains(&keys.len()) && keys.is_sorted_by(|a, b| a < b));
    assert!(keys.iter().enumerate().all(|(at, key)| node.search(&key.bytes) == Ok(at)));
    let Items::Children(children) = &node.items else {
        assert_eq!(node.len(), keys.len());
        return 1;
    };

    assert_eq!(node.len(), children.iter().map(|child| child.len()).sum::<usize>());
    assert_eq!(children.len(), keys.len());
    for (at, child) in children.iter().enumerate() {
        assert_eq!(child.height() + 1, node.height());
        assert!(keys[at] <= child.keys()[0]);
        assert!(keys.get(at + 1).is_none_or(|next| child.last_key() < Some(next)));
    }
    1 + children.iter().map(|child| check(child)).sum::<usize>()
}

fn numbered(number: usize) -> Key {
    Key::entry(format!("key/{number:06}"))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn a_map_and_its_clones_agree_with_sorted_maps(runs in prop::collection::vec(run(), 1..16)) {
        let mut map = KeyMap::default();
        let mut model = Model::new();
        let mut versions = vec![(map.clone(), model.clone())];
        for run in &runs {
            for key in run.keys() {
                prop_assert_eq!(map.get_key_value(&key), model.get_key_value(&key));
                prop_assert!(map.iter_from(&key).take(30).eq(model.range(&key..).take(30)));
                match run.value {
                    Some(value) => {
                        map.insert(Cow::Borrowed(&key), value);
                        model.insert(key, value);
                    }
                    None => {
                        map.remove(&key);
                        model.remove(&key);
                    }
                }
            }
            map.trees.iter().for_each(|tree| _ = check(&tree.root));
            prop_assert_eq!(map.len(), model.len());
            prop_assert_eq!(map.last_key(), model.keys().last());
            versions.push((map.clone(), model.clone()));
        }

        for (older, older_model) in versions {
            let keys: std::collections::BTreeSet<_> = model.keys().chain(older_model.keys()).collect();
            let changed = keys.into_iter().filter(|key| model.get(*key) != older_model.get(*key));
            prop_assert!(map.differences(&older).iter().eq(changed));
            prop_assert_eq!(older.differences(&map), map.differences(&older));
            prop_assert!(older.iter().eq(&older_model));
            prop_assert!(older.into_entries().eq(older_model));
        }
    }
}

#[test]
fn removals_release_nodes_and_levels() {
    let mut map = KeyMap::default();
    (0..20_000).for_each(|number| map.insert(Cow::Owned(numbered(number)), ()));
    assert_eq!(map.trees[0].root.height(), 3);

    let is_kept = |number: &usize| number.is_multiple_of(100);
    (0..20_000).filter(|it| !is_kept(it)).for_each(|number| map.remove(&numbered(number)));
    assert!(check(&map.trees[0].root) < 200 / 4);

    (0..20_000).filter(is_kept).for_each(|number| map.remove(&numbered(number)));
    assert!(map.trees.is_empty());
}

#[test]
fn a_comparison_reads_only_the_changed_leaves() {
    #[derive(Clone)]
    struct Counted<'a>(&'a Cell<usize>);

    impl PartialEq for Counted<'_> {
        fn eq(&self, _: &Self) -> bool {
            self.0.set(self.0.get() + 1);
            true
        }
    }

    let compared = Cell::new(0);
    let mut older = KeyMap::default();
    (1..20_000).for_each(|number| older.insert(Cow::Owned(numbered(number)), Counted(&compared)));
    let mut map = older.clone();
    map.insert(Cow::Owned(numbered(0)), Counted(&compared));
    map.remove(&numbered(7_000));

    assert_eq!(map.differences(&older), [numbered(0), numbered(7_000)]);
    assert!(compared.get() <= 2 * KEYS_MAX, "{}", compared.get());
}
