//! Health check for a history that is too short for etcd's clients, which page through past
//! revisions and resume watches at them.

use async_trait::async_trait;
use parking_lot::Mutex;
use quorate_core::{Name, Revision, Severity, State};

use crate::health::check::{Finding, Findings, HealthCheck, HealthContext};

/// Minimum time span of the history: what Kubernetes expects, and the balancer's default cooldown.
const COVERED_MS_MIN: u64 = 300_000;

/// Holds the oldest revision of the history at the last run.
#[derive(Default)]
pub(in crate::health) struct HistoryShort(Mutex<Option<Revision>>);

#[async_trait]
impl HealthCheck for HistoryShort {
    fn name(&self) -> Name {
        Name::new("history_short").expect("the names of checks are valid")
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        Ok(self.find(context.state()).map(|it| ("store".to_owned(), it)).into_iter().collect())
    }
}

impl HistoryShort {
    /// Reports only if the history was compacted since the last run. A new history is short too,
    /// but loses nothing.
    fn find(&self, state: &State) -> Option<Finding> {
        let oldest = quorate_core::internal::gaps::first_retained(state);
        self.0.lock().replace(oldest).filter(|before| *before < oldest)?;
        let value = state.time_ms().saturating_sub(state.history().from(oldest).next()?.time_ms);
        // Compaction by age leaves gaps of any length, so also require a large history.
        let is_full =
            state.history().bytes() * 2 >= state.settings().history_bytes_max.min(8 << 20);
        let message = format!(
            "the history covers only {} s, so etcd's clients find revisions compacted early: raise the setting history_bytes_max",
            value / 1_000
        );
        (is_full && value < COVERED_MS_MIN)
            .then(|| Finding { value, ..Finding::new(Severity::Warning, message) })
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Command, Key, Operation, Record, Stamp, Transaction, apply, fixtures::empty_state,
    };

    use super::*;

    #[test]
    fn it_is_found_while_changes_are_dropped_young() {
        let (mut state, check) = (empty_state(), HistoryShort::default());
        let mut put = |seconds: u64, key, record| {
            let success = vec![Operation::Put { key, record, return_previous: false }];
            let command = Command::Transaction(Transaction { success, ..Transaction::default() });
            apply(&mut state, Stamp::at(seconds * 1_000), &command).outcome.result.unwrap();
            check.find(&state).map(|it| it.value / 1_000)
        };
        let setting = Key::setting(&Name::new("history_bytes_max").unwrap());
        assert_eq!(put(0, setting, Record::Setting("25000".into())), None);
        let found = [1, 2, 3, 500]
            .map(|at| put(at, Key::entry(at.to_string()), Record::Entry(vec![0; 10_000].into())));
        assert_eq!(found, [None, None, Some(1), None]);
    }
}
