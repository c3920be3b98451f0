//! The health check for unsaved state that was lost.

use std::collections::BTreeMap;

use quorate_core::{
    Name, PartitionId, Severity,
    internal::policy::{StateLoss, of_partitions_where},
};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// Finds the networks whose partitions have recently lost state. The cluster remembers a loss for ten minutes.
pub(super) fn recent(context: &HealthContext, _: &mut Ages) -> Findings {
    let mut networks = BTreeMap::<Name, Vec<(PartitionId, &StateLoss)>>::new();
    for (id, facts) in of_partitions_where(context.state(), |facts| facts.state_loss.is_some()) {
        if let Some(loss) = facts.state_loss.as_ref().filter(|loss| !loss.was_loading) {
            networks.entry(id.network.clone()).or_default().push((id, loss));
        }
    }

    let mut findings = Findings::new();
    for (network, losses) in networks {
        let Some((id, loss)) = losses.iter().max_by_key(|(_, loss)| loss.at_ms) else { continue };
        let worker =
            loss.worker.as_ref().map_or("its owner".to_owned(), |name| format!("worker {name}"));
        let what = match loss.cause.as_str() {
            "" => format!(
                "{id} may have lost the changes since its last save, because {worker} died or was cut off"
            ),
            cause => format!("{id} has lost its unsaved changes on {worker}: {cause}"),
        };
        let message = match losses.len() - 1 {
            0 => what,
            others => {
                format!("{what}; `quorate partition holds` lists this and {others} more")
            }
        };
        let finding =
            Finding { value: losses.len() as u64, ..Finding::new(Severity::Warning, message) };
        findings.insert(network.to_string(), finding);
    }
    findings
}
