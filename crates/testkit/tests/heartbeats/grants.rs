//! Follows the registry's history: checks each grant, and finds out how each ownership has ended.

use std::collections::BTreeMap;

use quorate_core::{
    Change, Event, Key, Owner, Partition, PartitionId, PartitionState, RecordValue, Revision,
    State, Worker,
};

use crate::world::Finding;

/// Why a token is no longer valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Released,
    SessionEnded,
    SetDeleted,
}

/// The end of an ownership.
#[derive(Debug)]
pub(crate) struct Ending {
    pub(crate) partition: PartitionId,
    pub(crate) owner: Owner,
    pub(crate) token: i64,
    pub(crate) cause: Cause,
}

#[derive(Default)]
pub(crate) struct Grants {
    seen: Revision,
    /// It outlasts the removal of a partition, and the deletion of its set.
    highest_tokens: BTreeMap<PartitionId, i64>,
    /// The tokens that the deletion of the set has fenced, until their owners release the partitions.
    fenced: BTreeMap<PartitionId, i64>,
    pub(crate) findings: Vec<Finding>,
}

impl Grants {
    /// Reads the new events, and returns the ownerships that have ended in them.
    pub(crate) fn follow(&mut self, state: &State) -> Vec<Ending> {
        let mut endings = Vec::new();
        for event in state.history().from(self.seen.next()) {
            assert_eq!(event.revision, self.seen.next(), "the history is complete");
            self.seen = event.revision;
            for change in &event.changes {
                endings.extend(self.read(event, change));
            }
        }
        endings
    }

    /// Returns whether the owner with this token still has the partition, although its set was deleted.
    pub(crate) fn is_fenced(&self, partition: &PartitionId, token: i64) -> bool {
        self.fenced.get(partition) == Some(&token)
    }

    fn read(&mut self, event: &Event, change: &Change) -> Option<Ending> {
        let partition = change.key.as_partition()?;
        let [before, after] = values::<Partition>(change).map(ownership);
        if before == after {
            return None;
        }
        if event.changes.iter().any(adds_or_removes) && !adds_or_removes(change) {
            self.find("another name is disturbed", event, &partition);
        }
        if let Some((_, token)) = after
            && self.highest_tokens.insert(partition.clone(), token) >= Some(token)
        {
            self.find("a token went back", event, &partition);
        }

        let (owner, token) = before?;
        let cause = match after {
            None => {
                self.fenced.remove(&partition);
                if ends_session(event, owner) { Cause::SessionEnded } else { Cause::Released }
            }
            Some((next, _)) if next == owner && deletes(event, &Key::set(&partition.network)) => {
                self.fenced.entry(partition.clone()).or_insert(token);
                Cause::SetDeleted
            }
            Some(_) => {
                self.find("a token changed without a release", event, &partition);
                return None;
            }
        };
        Some(Ending { partition, owner: owner.clone(), token, cause })
    }

    fn find(&mut self, rule: &'static str, event: &Event, partition: &PartitionId) {
        let text = format!("{partition} at revision {}, by {:?}", event.revision, event.origin);
        self.findings.push(Finding { rule, text });
    }
}

/// Returns the record before and after a change.
fn values<T: RecordValue>(change: &Change) -> [Option<&T>; 2] {
    [&change.previous, &change.current].map(|record| T::of(&record.as_ref()?.value))
}

fn ownership(partition: Option<&Partition>) -> Option<(&Owner, i64)> {
    Some((partition?.owner.as_ref()?, partition?.epoch?.token()))
}

fn adds_or_removes(change: &Change) -> bool {
    let is_live = |partition: &Partition| partition.state != PartitionState::Deleted;
    let [before, after] = values::<Partition>(change);
    before.is_some_and(is_live) != after.is_some_and(is_live)
}

fn deletes(event: &Event, key: &Key) -> bool {
    event.changes.iter().any(|change| change.key == *key && change.current.is_none())
}

fn ends_session(event: &Event, owner: &Owner) -> bool {
    let has_session = |worker: &Worker| worker.session == Some(owner.session);
    let mut workers = event.changes.iter().map(values::<Worker>);
    workers
        .any(|[before, after]| before.is_some_and(has_session) && !after.is_some_and(has_session))
}
