//! Lets equal records share one allocation.
//!
//! A partition's record does not contain its id. So the shards that one command creates, or grants to one worker, have equal
//! records and equal statuses. Sharing them halves the memory of a large set.
//!
//! Invariant: sharing changes no value, so replicas need not agree on it.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    base::{id::Revision, key::Kind, name::Name},
    store::record::{Record, Versioned},
};

/// Remembers the last partition and the last status for each revision and worker.
#[derive(Debug, Default)]
pub(crate) struct EqualRecords(BTreeMap<(Kind, Revision, Option<Name>), Arc<Versioned<Record>>>);

impl EqualRecords {
    /// Returns an equal record that was seen before, or else `record` itself.
    pub(crate) fn share(&mut self, record: Arc<Versioned<Record>>) -> Arc<Versioned<Record>> {
        let worker = match &record.value {
            Record::Partition(partition) => partition.owner.as_ref().map(|it| it.worker.clone()),
            Record::PartitionStatus(status) => status.worker.clone(),
            _ => return record,
        };
        let place = self.0.entry((record.value.kind(), record.modified, worker));
        let last = place.or_insert_with(|| Arc::clone(&record));
        if *last != record {
            *last = record;
        }
        Arc::clone(last)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{
        Command, Level, SetCommand, ShardSetOptions, State,
        fixtures::{accept, empty_state, name},
        store::checkpoint::Builder,
    };

    fn allocations(state: &State) -> usize {
        let records = state.records_of(Kind::Partition).map(|(_, record)| Arc::as_ptr(record));
        records.collect::<BTreeSet<_>>().len()
    }

    #[test]
    fn the_new_shards_of_a_set_share_one_record_also_after_a_checkpoint() {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
        let options = ShardSetOptions::default();
        let create = SetCommand::Create { name: name("carts"), count: Some(8), options };
        accept(&mut state, &Command::Set(create));
        assert_eq!(allocations(&state), 1);

        let summary = state.summary();
        let mut builder = Builder::new(summary.clone()).at_level(state.level());
        for (key, record) in state.clone().into_records() {
            builder.record(key, Arc::new(Versioned::clone(&record))).unwrap();
        }
        for event in state.history().from(summary.oldest) {
            builder.event(Arc::clone(event)).unwrap();
        }
        assert_eq!(allocations(&builder.finish().unwrap()), 1);
    }
}
