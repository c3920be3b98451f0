//! Walks the records of a range in the order of their creation, as the queue of one of etcd's locks is read.
//!
//! This is a best-first search: a node knows the oldest and the newest creation below it, and is opened only when one of its
//! records may be next. A node computes that span on first use, and drops it when it changes. So a write maintains no index, and a
//! search recomputes only the nodes that were written since the last one.

use std::{
    cmp::{Ordering, Reverse},
    collections::BinaryHeap,
    ops::RangeInclusive,
    sync::Arc,
};

use super::{
    KeyMap,
    node::{Items, Node},
};
use crate::{
    base::key::{Key, KeyRange},
    store::{
        record::{Record, Versioned},
        work,
    },
};

type Value = Arc<Versioned<Record>>;

/// The direction of a walk by creation. Records of the same revision come in key order either way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Age {
    OldestFirst,
    NewestFirst,
}

/// The lowest and the highest creation revision of some records.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    oldest: u64,
    newest: u64,
}

/// The records of a range that were created within some revisions, in the order of their creation.
pub(crate) struct ByCreation<'a> {
    revisions: RangeInclusive<u64>,
    age: Age,
    queue: BinaryHeap<Reverse<Candidate<'a>>>,
}

/// A record or a subtree, with a position that none of its records precedes.
struct Candidate<'a> {
    position: (u64, &'a Key),
    part: Part<'a>,
}

enum Part<'a> {
    Record(&'a Value),
    Subtree(&'a Node<Value>),
}

impl KeyMap<Value> {
    /// Returns the records of a range that were created within `revisions`.
    pub(crate) fn by_creation(
        &self,
        range: &KeyRange,
        revisions: RangeInclusive<u64>,
        age: Age,
    ) -> ByCreation<'_> {
        let mut walk = ByCreation { revisions, age, queue: BinaryHeap::new() };
        if let Ok(at) = self.position(range.kind()) {
            walk.add_range(&self.trees[at].root, range);
        }
        walk
    }
}

impl<'a> ByCreation<'a> {
    /// Queues what a subtree has of a range. Only the nodes at the two ends of the range are opened.
    fn add_range(&mut self, node: &'a Node<Value>, range: &KeyRange) {
        work::visit();
        let keys = node.keys();
        let first = range.first();
        let start = keys.partition_point(|key| *key < first);
        let end = keys.partition_point(|key| *key < first || range.contains(key));

        match &node.items {
            Items::Values(values) => {
                for at in start..end {
                    self.add(&keys[at], Part::Record(&values[at]));
                }
            }
            Items::Children(children) => {
                for at in start.saturating_sub(1)..end {
                    let child = &*children[at];
                    let is_within = at >= start
                        && (at + 1 < end
                            || child.last_key().is_some_and(|key| range.contains(key)));
                    if is_within {
                        self.add(&keys[at], Part::Subtree(child));
                    } else {
                        self.add_range(child, range);
                    }
                }
            }
        }
    }

    /// Queues a part, unless all of it was created outside the revisions. `key` is not greater than any of its keys.
    fn add(&mut self, key: &'a Key, part: Part<'a>) {
        let span = match part {
            Part::Record(record) => Span::of(record),
            Part::Subtree(node) => node.span(),
        };
        let oldest = span.oldest.max(*self.revisions.start());
        let newest = span.newest.min(*self.revisions.end());
        if oldest > newest {
            return;
        }

        let rank = match self.age {
            Age::OldestFirst => oldest,
            Age::NewestFirst => u64::MAX - newest,
        };
        self.queue.push(Reverse(Candidate { position: (rank, key), part }));
    }

    fn open(&mut self, node: &'a Node<Value>) {
        for (at, key) in node.keys().iter().enumerate() {
            let part = match &node.items {
                Items::Values(values) => Part::Record(&values[at]),
                Items::Children(children) => Part::Subtree(&children[at]),
            };
            self.add(key, part);
        }
    }
}

impl<'a> Iterator for ByCreation<'a> {
    type Item = (&'a Key, &'a Value);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            work::visit();
            let Reverse(Candidate { position: (_, key), part }) = self.queue.pop()?;
            match part {
                Part::Record(record) => return Some((key, record)),
                Part::Subtree(node) => self.open(node),
            }
        }
    }
}

impl Node<Value> {
    fn span(&self) -> Span {
        *self.span.get_or_init(|| {
            work::visit();
            let span = match &self.items {
                Items::Values(values) => values.iter().map(Span::of).reduce(Span::with),
                Items::Children(children) => {
                    children.iter().map(|child| child.span()).reduce(Span::with)
                }
            };
            span.expect("no node of a map is empty")
        })
    }
}

impl Span {
    fn of(record: &Value) -> Self {
        Self { oldest: record.created.get(), newest: record.created.get() }
    }

    fn with(self, other: Self) -> Self {
        Self { oldest: self.oldest.min(other.oldest), newest: self.newest.max(other.newest) }
    }
}

impl Ord for Candidate<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.position.cmp(&other.position)
    }
}

impl PartialOrd for Candidate<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Candidate<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.position == other.position
    }
}

impl Eq for Candidate<'_> {}
