//! The state of named partitions: a count of hits, which their owners keep in memory and save to a database.
//!
//! Hits may be lost only with an ownership that was [excused](Ledger::excuse). Any other ends after its last hit was saved, and the
//! next load of the name finds that hit.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::PartitionId;

use crate::{
    grants::Ending,
    world::{Finding, TWO_OWNERS, UNSAVED},
};

/// Identifies the result of one load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StateId(usize);

#[derive(Debug)]
struct State {
    partition: PartitionId,
    /// Its key in the database.
    key: String,
    hits: u64,
    saved_hits: u64,
    /// The token of its last hit, or else of its load.
    token: i64,
    /// What the next owner has loaded.
    next_hits: Option<u64>,
}

#[derive(Default)]
struct Row {
    /// The highest token that has read or written it.
    fence: i64,
    hits: u64,
}

#[derive(Default)]
pub(crate) struct Ledger {
    database: BTreeMap<String, Row>,
    states: Vec<State>,
    /// The last load of each name that was not fenced.
    current: BTreeMap<PartitionId, StateId>,
    excused: BTreeSet<(PartitionId, i64)>,
    pub(crate) findings: Vec<Finding>,
}

impl Ledger {
    pub(crate) fn load(&mut self, partition: PartitionId, key: &str, token: i64) -> StateId {
        let id = StateId(self.states.len());
        let row = self.database.entry(key.to_owned()).or_default();
        if token >= row.fence {
            row.fence = token;
            if let Some(StateId(previous)) = self.current.insert(partition.clone(), id) {
                self.states[previous].next_hits = Some(row.hits);
            }
        }
        self.states.push(State {
            partition,
            key: key.to_owned(),
            hits: row.hits,
            saved_hits: row.hits,
            token,
            next_hits: None,
        });
        id
    }

    pub(crate) fn hit(&mut self, id: StateId, token: i64) {
        let state = &mut self.states[id.0];
        state.hits += 1;
        state.token = token;
        if self.current.get(&state.partition) != Some(&id) {
            let text = format!("{state:?} is used after its successor's load");
            self.findings.push(Finding { rule: TWO_OWNERS, text });
        }
    }

    pub(crate) fn hits(&self, id: StateId) -> u64 {
        self.states[id.0].hits
    }

    pub(crate) fn partition(&self, id: StateId) -> &PartitionId {
        &self.states[id.0].partition
    }

    /// Returns the number of loads so far.
    pub(crate) fn loads(&self) -> usize {
        self.states.len()
    }

    /// Writes the hits that a state had when its save began, unless a later owner has fenced it.
    pub(crate) fn save(&mut self, id: StateId, hits: u64, token: i64) {
        let state = &mut self.states[id.0];
        if token >= self.database[&state.key].fence {
            self.database.insert(state.key.clone(), Row { fence: token, hits });
            state.saved_hits = hits;
        }
    }

    /// Notes that an ownership has ended without a chance to save.
    pub(crate) fn excuse(&mut self, ending: Ending) {
        self.excused.insert((ending.partition, ending.token));
    }

    /// Checks that the owner had saved all its hits.
    pub(crate) fn require_saved(&mut self, ending: &Ending) {
        for state in &self.states {
            let is_ended = state.partition == ending.partition && state.token == ending.token;
            if is_ended && state.saved_hits != state.hits {
                self.findings
                    .push(Finding { rule: UNSAVED, text: format!("{ending:?}: {state:?}") });
            }
        }
    }

    /// Checks each load against the state before it. Call it once all endings are known.
    pub(crate) fn check_loads(&mut self) {
        for state in &self.states {
            let may_lose = self.excused.contains(&(state.partition.clone(), state.token));
            let fewest = if may_lose { state.saved_hits } else { state.hits };
            if state.next_hits.is_some_and(|hits| !(fewest..=state.hits).contains(&hits)) {
                let text = format!("{state:?}");
                self.findings.push(Finding { rule: "a load has the wrong state", text });
            }
        }
    }
}
