//! A history that is too short for etcd's clients, which page through past revisions and resume watches at them.

use async_trait::async_trait;
use parking_lot::Mutex;
use quorate_core::{Name, Revision, Severity, State};

use crate::health::check::{Finding, Findings, HealthCheck, HealthContext};

/// What Kubernetes expects, and the default cooldown of the balancer.
const COVERED_MS_MIN: u64 = 300_000;

/// Holds where the history began at the last run.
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
    /// A young history is short too, but drops nothing.
    fn find(&self, state: &State) -> Option<Finding> {
        let oldest = state.history().oldest();
        self.0.lock().replace(oldest).filter(|before| *before < oldest)?;
        let value = state.time_ms().saturating_sub(state.history().get(oldest)?.time_ms);
        // Changes that were dropped for their age leave gaps of any length.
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
