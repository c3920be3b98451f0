//! A persistent ordered map from [`Key`]s: one copy-on-write B+ tree for each kind.
//!
//! A general ordered map is slow with these keys. Each comparison follows a pointer to bytes that mostly repeat
//! their neighbors', and each copy of a node counts a reference for every key. Here a node is searched by
//! [integers](heads), copies of a node share its keys, and a kind without records costs no search at all.
//!
//! Invariants: no tree is empty; a clone shares all nodes, and a change copies only the shared ones on its path.

mod by_creation;
mod count;
mod heads;
mod node;
#[cfg(test)]
mod tests;
mod walk;

use std::{borrow::Cow, fmt, sync::Arc};

pub(crate) use self::by_creation::Age;
use self::node::Node;
use crate::base::key::{Key, Kind};

/// A map in key order. Cheap to clone.
#[derive(Clone)]
pub(crate) struct KeyMap<V> {
    /// Sorted by kind.
    trees: Vec<Tree<V>>,
    len: usize,
}

#[derive(Clone)]
struct Tree<V> {
    kind: Kind,
    root: Arc<Node<V>>,
}

impl<V> KeyMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&V> {
        self.get_key_value(key).map(|(_, value)| value)
    }

    /// Returns a value with the map's own key.
    pub(crate) fn get_key_value(&self, key: &Key) -> Option<(&Key, &V)> {
        super::work::visit();
        self.trees[self.position(key.kind).ok()?].root.get(&key.bytes)
    }

    pub(crate) fn last_key(&self) -> Option<&Key> {
        self.trees.last()?.root.last_key()
    }

    fn position(&self, kind: Kind) -> Result<usize, usize> {
        self.trees.binary_search_by_key(&kind, |tree| tree.kind)
    }
}

impl<V: Clone> KeyMap<V> {
    /// Sets a key's value. The key is cloned only if it is new.
    pub(crate) fn insert(&mut self, key: Cow<'_, Key>, value: V) {
        let kind = key.kind;
        let at = self.position(kind).unwrap_or_else(|at| {
            self.trees.insert(at, Tree { kind, root: Arc::default() });
            at
        });

        let root = Arc::make_mut(&mut self.trees[at].root);
        self.len += usize::from(root.insert(key, value));
        root.grow();
    }

    /// Removes a key. Its path is copied even if it is absent.
    pub(crate) fn remove(&mut self, key: &Key) {
        let Ok(at) = self.position(key.kind) else { return };
        let root = Arc::make_mut(&mut self.trees[at].root);
        self.len -= usize::from(root.remove(&key.bytes));
        root.shrink();

        if root.keys().is_empty() {
            self.trees.remove(at);
        }
    }
}

impl<V> Default for KeyMap<V> {
    fn default() -> Self {
        Self { trees: Vec::new(), len: 0 }
    }
}

impl<V: PartialEq> PartialEq for KeyMap<V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<V: Eq> Eq for KeyMap<V> {}

impl<V: fmt::Debug> fmt::Debug for KeyMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
