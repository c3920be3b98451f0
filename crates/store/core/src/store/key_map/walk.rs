//! Walks a map in key order: from a key, while consuming it, or beside another map.

use std::{cmp::Ordering, iter, slice, sync::Arc};

use super::{
    KeyMap, Tree,
    node::{Items, Node, child_for},
};
use crate::base::key::Key;

/// The entries of a map from some key on, through all later kinds.
pub(crate) struct Iter<'a, V> {
    keys: slice::Iter<'a, Key>,
    values: slice::Iter<'a, V>,
    /// For each level above the leaf, the nodes that are still to come.
    path: Vec<slice::Iter<'a, Arc<Node<V>>>>,
    trees: slice::Iter<'a, Tree<V>>,
}

/// A part of a map that a comparison has yet to pass.
enum Part<'a, V> {
    Entry(&'a Key, &'a V),
    Subtree(&'a Node<V>),
}

impl<V> KeyMap<V> {
    pub(crate) fn iter(&self) -> Iter<'_, V> {
        Iter::of(&self.trees)
    }

    /// Returns the entries at or after a key.
    pub(crate) fn iter_from(&self, start: &Key) -> Iter<'_, V> {
        match self.position(start.kind) {
            Ok(at) => {
                let mut entries = Iter::of(&self.trees[at + 1..]);
                entries.descend(&self.trees[at].root, |node| node.search(&start.bytes));
                entries
            }
            Err(at) => Iter::of(&self.trees[at..]),
        }
    }

    /// Returns all entries, and releases each node as soon as they have been taken from it.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = (Key, V)>
    where
        V: Clone,
    {
        let mut nodes: Vec<_> = self.trees.into_iter().rev().map(|tree| tree.root).collect();
        let next_node = move || {
            let node = nodes.pop()?;
            Some(match &node.items {
                Items::Values(values) => iter::zip(node.keys().to_vec(), values.clone()).collect(),
                Items::Children(children) => {
                    nodes.extend(children.iter().rev().cloned());
                    Vec::new()
                }
            })
        };
        iter::from_fn(next_node).flatten()
    }

    /// Returns the keys whose values differ from those in another map, in order. Skips the nodes that both share.
    pub(crate) fn differences(&self, other: &Self) -> Vec<Key>
    where
        V: PartialEq,
    {
        let mut sides = [self, other].map(|map| {
            map.trees.iter().rev().map(|tree| Part::Subtree(&tree.root)).collect::<Vec<_>>()
        });
        let mut keys = Vec::new();
        loop {
            // Opening the part that starts first, or else the higher one, lets a shared node reach the front of both.
            let first = match [sides[0].last(), sides[1].last()] {
                [None, None] => return keys,
                [Some(one), Some(other)] if one.equals(other) => {
                    sides.iter_mut().for_each(|side| _ = side.pop());
                    continue;
                }
                [Some(one), Some(other)] => usize::from(one.order(other).is_gt()),
                [one, _] => usize::from(one.is_none()),
            };

            match sides[first].pop().expect("this side has a part") {
                Part::Subtree(node) => Part::open(node, &mut sides[first]),
                // A changed value is passed on both sides in turn.
                Part::Entry(key, _) if keys.last() == Some(key) => {}
                Part::Entry(key, _) => keys.push(key.clone()),
            }
        }
    }
}

impl<'a, V> Iter<'a, V> {
    fn of(trees: &'a [Tree<V>]) -> Self {
        Self { keys: [].iter(), values: [].iter(), path: Vec::new(), trees: trees.iter() }
    }

    /// Moves to a leaf below `node`, by the position that `search` finds on each level.
    fn descend(&mut self, node: &'a Node<V>, search: impl Fn(&Node<V>) -> Result<usize, usize>) {
        let found = search(node);
        match &node.items {
            Items::Values(values) => {
                let (Ok(at) | Err(at)) = found;
                self.keys = node.keys()[at..].iter();
                self.values = values[at..].iter();
            }
            Items::Children(children) => {
                let at = child_for(found);
                self.path.push(children[at + 1..].iter());
                self.descend(&children[at], search);
            }
        }
    }

    fn next_subtree(&mut self) -> Option<&'a Node<V>> {
        while let Some(level) = self.path.last_mut() {
            match level.next() {
                Some(node) => return Some(node),
                None => _ = self.path.pop(),
            }
        }
        self.trees.next().map(|tree| &*tree.root)
    }
}

impl<'a, V> Iterator for Iter<'a, V> {
    type Item = (&'a Key, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        crate::store::work::visit();
        if self.keys.as_slice().is_empty() {
            let subtree = self.next_subtree()?;
            self.descend(subtree, |_| Ok(0));
        }
        self.keys.next().zip(self.values.next())
    }
}

impl<'a, V: PartialEq> Part<'a, V> {
    /// Pushes a node's parts onto a stack, with the first on top.
    fn open(node: &'a Node<V>, stack: &mut Vec<Self>) {
        match &node.items {
            Items::Values(values) => {
                let entries = iter::zip(node.keys(), values).rev();
                stack.extend(entries.map(|(key, value)| Self::Entry(key, value)));
            }
            Items::Children(children) => {
                stack.extend(children.iter().rev().map(|child| Self::Subtree(child)));
            }
        }
    }

    /// Returns whether two parts are the same node, or equal entries.
    fn equals(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Subtree(one), Self::Subtree(other)) => std::ptr::eq(*one, *other),
            (Self::Entry(key, value), Self::Entry(other_key, other_value)) => {
                key == other_key && value == other_value
            }
            _ => false,
        }
    }

    /// Orders by the lower bound of the keys, and then puts the higher part first.
    fn order(&self, other: &Self) -> Ordering {
        self.bound().cmp(other.bound()).then_with(|| other.height().cmp(&self.height()))
    }

    fn bound(&self) -> &Key {
        match self {
            Self::Entry(key, _) => key,
            Self::Subtree(node) => &node.keys()[0],
        }
    }

    fn height(&self) -> Option<usize> {
        match self {
            Self::Entry(..) => None,
            Self::Subtree(node) => Some(node.height()),
        }
    }
}
