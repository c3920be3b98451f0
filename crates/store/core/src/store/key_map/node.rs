//! A node of the B+ tree. Leaves and branches have one key for each of their items, so they split and merge alike.
//!
//! Invariants: all leaves have the same depth; only a root is ever empty. A branch's key is not greater than any
//! key below it, and greater than all keys below the child before. It may outlive the entry that it was copied from.

use std::{
    borrow::Cow,
    mem,
    sync::{Arc, OnceLock},
};

use super::{by_creation::Span, heads::Heads};
use crate::base::key::Key;

/// A larger node needs less memory for each key, and more time for each copy.
pub(super) const KEYS_MAX: usize = 23;
/// A node with fewer keys is merged with a neighbor, if the two fit into one.
const KEYS_MIN: usize = KEYS_MAX / 3;

#[derive(Clone)]
pub(super) struct Node<V> {
    heads: Heads,
    /// Copies of a node share its keys, until one gains or loses a key.
    keys: Arc<Vec<Key>>,
    pub(super) items: Items<V>,
    /// The number of entries below this node.
    len: usize,
    /// When those entries were created, if a search has asked since the last change.
    pub(super) span: OnceLock<Span>,
}

#[derive(Clone)]
pub(super) enum Items<V> {
    Values(Vec<V>),
    Children(Vec<Arc<Node<V>>>),
}

impl<V> Node<V> {
    fn new(keys: Vec<Key>, items: Items<V>) -> Self {
        let len = match &items {
            Items::Values(values) => values.len(),
            Items::Children(children) => children.iter().map(|child| child.len).sum(),
        };
        Self { heads: Heads::of(&keys), keys: Arc::new(keys), items, len, span: OnceLock::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Follows a change of the entries below this node, of which there are now `len`.
    fn changed(&mut self, len: usize) {
        self.len = len;
        self.span = OnceLock::new();
    }

    pub(super) fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// Returns the number of levels below this node.
    pub(super) fn height(&self) -> usize {
        match &self.items {
            Items::Values(_) => 0,
            Items::Children(children) => 1 + children[0].height(),
        }
    }

    /// Returns the position of a key in this node, or else where it would be inserted.
    pub(super) fn search(&self, bytes: &[u8]) -> Result<usize, usize> {
        self.heads.search(&self.keys, bytes)
    }

    pub(super) fn get(&self, bytes: &[u8]) -> Option<(&Key, &V)> {
        let found = self.search(bytes);
        match &self.items {
            Items::Values(values) => found.ok().map(|at| (&self.keys[at], &values[at])),
            Items::Children(children) => children[child_for(found)].get(bytes),
        }
    }

    pub(super) fn last_key(&self) -> Option<&Key> {
        match &self.items {
            Items::Values(_) => self.keys.last(),
            Items::Children(children) => children.last()?.last_key(),
        }
    }

    fn insert_key(&mut self, at: usize, key: Key) {
        let keys = Arc::make_mut(&mut self.keys);
        insert_sparingly(keys, at, key);
        self.heads.insert(keys, at);
    }

    fn remove_key(&mut self, at: usize) {
        Arc::make_mut(&mut self.keys).remove(at);
        self.heads.remove(at);
    }

    /// Moves the upper half into a new node.
    fn split(&mut self) -> Self {
        let at = self.keys.len() / 2;
        let keys = split_sparingly(Arc::make_mut(&mut self.keys), at);
        self.heads = Heads::of(&self.keys);
        let items = match &mut self.items {
            Items::Values(values) => Items::Values(split_sparingly(values, at)),
            Items::Children(children) => Items::Children(split_sparingly(children, at)),
        };
        let upper = Self::new(keys, items);
        self.changed(self.len - upper.len);
        upper
    }

    /// Adds a level to a root that has too many keys.
    pub(super) fn grow(&mut self) {
        if self.keys.len() > KEYS_MAX {
            let upper = self.split();
            let halves = [mem::take(self), upper];
            let keys = halves.iter().map(|half| half.keys[0].clone()).collect();
            *self = Self::new(keys, Items::Children(halves.map(Arc::new).into()));
        }
    }

    /// Moves the entries of the next node into this one.
    fn append(&mut self, next: Self) {
        self.changed(self.len + next.len);
        Arc::make_mut(&mut self.keys).extend(Arc::unwrap_or_clone(next.keys));
        self.heads = Heads::of(&self.keys);
        match (&mut self.items, next.items) {
            (Items::Values(values), Items::Values(more)) => values.extend(more),
            (Items::Children(children), Items::Children(more)) => children.extend(more),
            _ => unreachable!("all leaves have the same depth"),
        }
    }
}

impl<V: Clone> Node<V> {
    /// Returns whether the key is new. The caller must split this node if it then has too many keys.
    pub(super) fn insert(&mut self, key: Cow<'_, Key>, value: V) -> bool {
        let found = self.search(&key.bytes);
        let is_new = match (&mut self.items, found) {
            (Items::Values(values), Ok(at)) => {
                values[at] = value;
                false
            }
            (Items::Values(values), Err(at)) => {
                insert_sparingly(values, at, value);
                self.insert_key(at, key.into_owned());
                true
            }
            (Items::Children(children), found) => {
                // The first child takes a key below all others, which becomes its bound.
                if found == Err(0) {
                    Arc::make_mut(&mut self.keys)[0] = Key::clone(&key);
                    self.heads = Heads::of(&self.keys);
                }

                let at = child_for(found);
                let child = Arc::make_mut(&mut children[at]);
                let is_new = child.insert(key, value);
                if child.keys.len() > KEYS_MAX {
                    let upper = child.split();
                    let bound = upper.keys[0].clone();
                    insert_sparingly(children, at + 1, Arc::new(upper));
                    self.insert_key(at + 1, bound);
                }
                is_new
            }
        };
        self.changed(self.len + usize::from(is_new));
        is_new
    }

    /// Returns whether the key was present. The caller must remove this node if it is then empty.
    pub(super) fn remove(&mut self, bytes: &[u8]) -> bool {
        let found = self.search(bytes);
        let was_present = match (&mut self.items, found) {
            (Items::Values(_), Err(_)) => false,
            (Items::Values(values), Ok(at)) => {
                values.remove(at);
                self.remove_key(at);
                true
            }
            (Items::Children(children), found) => {
                let at = child_for(found);
                let was_present = Arc::make_mut(&mut children[at]).remove(bytes);
                if let Some(gone) = merge(children, at) {
                    self.remove_key(gone);
                }
                was_present
            }
        };
        self.changed(self.len - usize::from(was_present));
        was_present
    }

    /// Replaces a root that has one child by that child.
    pub(super) fn shrink(&mut self) {
        while let Items::Children(children) = &mut self.items
            && children.len() == 1
        {
            *self = Arc::unwrap_or_clone(children.remove(0));
        }
    }
}

impl<V> Default for Node<V> {
    fn default() -> Self {
        Self::new(Vec::new(), Items::Values(Vec::new()))
    }
}

/// Returns the position of the only child that can hold a key, given the result of the search for it.
pub(super) fn child_for(found: Result<usize, usize>) -> usize {
    found.unwrap_or_else(|at| at.saturating_sub(1))
}

/// Removes a child that is empty, or merges one that is sparse. Returns the position of the child that is gone.
fn merge<V: Clone>(children: &mut Vec<Arc<Node<V>>>, at: usize) -> Option<usize> {
    let len = children[at].keys.len();
    if len >= KEYS_MIN {
        return None;
    }
    if len == 0 {
        children.remove(at);
        return Some(at);
    }

    let mut neighbors = at.checked_sub(1).into_iter().chain([at + 1]);
    let has_room = |it: &usize| children.get(*it).is_some_and(|it| it.keys.len() + len <= KEYS_MAX);
    let upper = neighbors.find(has_room)?.max(at);
    let next = Arc::unwrap_or_clone(children.remove(upper));
    Arc::make_mut(&mut children[upper - 1]).append(next);
    Some(upper)
}

/// Inserts without doubling the capacity, most of which would stay unused.
fn insert_sparingly<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(4);
    }
    items.insert(at, item);
}

/// Splits, and leaves neither half any spare capacity. Keys that arrive in order never return to the lower one.
fn split_sparingly<T>(items: &mut Vec<T>, at: usize) -> Vec<T> {
    let upper = items.split_off(at);
    // An allocator may ignore `shrink_to_fit`.
    let mut lower = Vec::with_capacity(at);
    lower.append(items);
    *items = lower;
    upper
}
