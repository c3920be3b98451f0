//! Counts the keys of a range in logarithmic time, from the number of entries that each node has below it.

use super::{
    KeyMap,
    node::{Items, Node},
};
use crate::{
    base::key::{Key, KeyRange},
    store::work,
};

impl<V> KeyMap<V> {
    /// Returns the number of keys in a range.
    pub(crate) fn count_in(&self, range: &KeyRange) -> usize {
        work::visit();
        let Ok(at) = self.position(range.kind()) else { return 0 };
        let root = &self.trees[at].root;
        let first = range.first();
        let before = root.count_while(&|key| *key < first);
        root.count_while(&|key| *key < first || range.contains(key)) - before
    }
}

impl<V> Node<V> {
    /// Counts the entries up to the first that fails `test`. All greater keys must fail it too.
    fn count_while(&self, test: &impl Fn(&Key) -> bool) -> usize {
        let passing = self.keys().partition_point(test);
        let Items::Children(children) = &self.items else { return passing };
        let Some((last, whole)) = children[..passing].split_last() else { return 0 };
        whole.iter().map(|child| child.len()).sum::<usize>() + last.count_while(test)
    }
}
