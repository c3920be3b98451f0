//! The input of planners: a network's processes and edges, addressed by number.
//!
//! Invariants: process numbers are positions in the canonical (sorted by id) specification; the
//! edges are sorted by (from, to), at most one per pair, and both ends exist. The input is
//! validated once, when the view is built.

use std::ops::Range;

use quorate_core::{Name, NetworkSpec, Process, ProcessEdge, Resources};

use crate::partitioning::tags::{Tag, TagKey, Tags};

/// A validated network whose processes are addressed by number. Borrows the specification.
#[derive(Debug, Clone)]
pub struct NetworkView<'a> {
    processes: &'a [Process],
    edges: Vec<Edge>,
    /// The offset of each process's outgoing edges in `edges`, plus the end.
    starts: Vec<usize>,
    count: u32,
    tags: Tags,
}

/// A directed edge between two processes, by their numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edge {
    /// The sending process.
    pub from: u32,
    /// The receiving process, which may be the sender.
    pub to: u32,
    /// Expected traffic, in bytes per second.
    pub rate: u64,
}

/// The reason why a specification is invalid for planning.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ViewError {
    /// The network has no processes.
    #[error("the network has no processes")]
    EmptyNetwork,
    /// There are more processes than a `u32` can number.
    #[error("the network has {count} processes, more than {max}", max = u32::MAX)]
    TooManyProcesses {
        /// The number of processes.
        count: usize,
    },
    /// The processes are not sorted by id, or an id occurs twice.
    #[error("process {id} is out of order or occurs twice: the specification is not canonical")]
    ProcessOrder {
        /// The first process that is out of order.
        id: Name,
    },
    /// The connections are not sorted by (from, to), or a pair occurs twice.
    #[error(
        "connection {from} -> {to} is out of order or occurs twice: the specification is not canonical"
    )]
    ConnectionOrder {
        /// The sender of the first connection that is out of order.
        from: Name,
        /// The receiver of that connection.
        to: Name,
    },
    /// A connection names a process that does not exist.
    #[error("connection {from} -> {to}: there is no process {missing}")]
    MissingProcess {
        /// The sender.
        from: Name,
        /// The receiver.
        to: Name,
        /// The one of the two that does not exist.
        missing: Name,
    },
}

impl<'a> NetworkView<'a> {
    /// Validates a specification and numbers its processes. O((n + m) log n).
    ///
    /// # Errors
    /// [`ViewError`] if the specification is empty, is not canonical, or refers to a missing
    /// process.
    pub fn new(spec: &'a NetworkSpec) -> Result<Self, ViewError> {
        let processes = spec.processes.as_slice();
        let count = match u32::try_from(processes.len()) {
            Ok(0) => return Err(ViewError::EmptyNetwork),
            Ok(count) => count,
            Err(_) => return Err(ViewError::TooManyProcesses { count: processes.len() }),
        };
        if let Some(pair) = processes.windows(2).find(|pair| pair[0].id >= pair[1].id) {
            return Err(ViewError::ProcessOrder { id: pair[1].id.clone() });
        }
        let edges = number_edges(processes, &spec.connections)?;
        let unit = |at: usize| u32::try_from(at).unwrap_or(u32::MAX);
        Ok(Self::of_parts(processes, edges, Tags::of(processes, unit, count)))
    }

    /// Builds a view from validated, sorted processes and edges.
    pub(crate) fn of_parts(processes: &'a [Process], edges: Vec<Edge>, tags: Tags) -> Self {
        let count = u32::try_from(processes.len()).unwrap_or(u32::MAX);
        let starts = (0..=count).map(|from| edges.partition_point(|e| e.from < from)).collect();
        Self { processes, edges, starts, count, tags }
    }

    /// Returns the number of processes, at least 1.
    #[must_use]
    pub fn len(&self) -> u32 {
        self.count
    }

    /// Always returns false: a view has at least one process.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the range of process numbers.
    #[must_use]
    pub fn numbers(&self) -> Range<u32> {
        0..self.count
    }

    /// Returns all processes, indexed by number.
    #[must_use]
    pub fn processes(&self) -> &'a [Process] {
        self.processes
    }

    /// Returns all edges, sorted by (from, to).
    #[must_use]
    pub fn edges(&self) -> &[Edge] {
        &self.edges
    }

    /// Returns the outgoing edges of a process, sorted by receiver. Empty for an unknown process.
    #[must_use]
    pub fn edges_from(&self, process: u32) -> &[Edge] {
        let at = process as usize;
        match (self.starts.get(at), self.starts.get(at + 1)) {
            (Some(start), Some(end)) => &self.edges[*start..*end],
            _ => &[],
        }
    }

    /// Returns whether any processes must not share a partition.
    #[must_use]
    pub fn has_conflicts(&self) -> bool {
        !self.tags.is_empty()
    }

    /// Returns a process's conflict tags, sorted by key. Two processes that have the same key with
    /// different values must not share a partition.
    #[must_use]
    pub fn tags(&self, process: u32) -> &[Tag] {
        self.tags.of_process(process)
    }

    /// Returns the label or group that each tag key stands for, indexed by key.
    #[must_use]
    pub fn tag_keys(&self) -> &[TagKey] {
        self.tags.keys()
    }

    /// Returns the processes that have tags, by descending number of conflicts.
    pub(crate) fn tagged(&self) -> Vec<u32> {
        self.tags.tagged()
    }

    /// Returns the total needs of all processes at their minimum parallelism.
    #[must_use]
    pub fn demand(&self) -> Resources {
        let mut sum = Resources::default();
        for process in self.processes {
            sum.add(&process.needs, process.parallelism.min);
        }
        sum
    }
}

fn number_edges(
    processes: &[Process],
    connections: &[ProcessEdge],
) -> Result<Vec<Edge>, ViewError> {
    let pair = |edge: &ProcessEdge| (edge.from.clone(), edge.to.clone());
    let in_order = |two: &&[ProcessEdge]| (&two[0].from, &two[0].to) < (&two[1].from, &two[1].to);
    if let Some(two) = connections.windows(2).find(|two| !in_order(two)) {
        let (from, to) = pair(&two[1]);
        return Err(ViewError::ConnectionOrder { from, to });
    }
    let number = |id: &Name, edge: &ProcessEdge| {
        let found = processes.binary_search_by(|process| process.id.cmp(id)).ok();
        found.and_then(|at| u32::try_from(at).ok()).ok_or_else(|| {
            let (from, to) = pair(edge);
            ViewError::MissingProcess { from, to, missing: id.clone() }
        })
    };
    connections
        .iter()
        .map(|edge| {
            let (from, to) = (number(&edge.from, edge)?, number(&edge.to, edge)?);
            Ok(Edge { from, to, rate: edge.rate })
        })
        .collect()
}
