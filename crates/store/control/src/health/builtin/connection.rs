//! Health check for unusable connections between partitions.

use std::collections::BTreeSet;

use quorate_core::{
    ConnectionId, ConnectionState, ConnectionStatus, Key, Link, LinkId, LinkState, Network,
    PartitionId, RecordValue as _, Severity, State,
    internal::{unsettled, unsettled_in},
};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// Finds connections that have failed, or that have been broken or had an unowned end for too long.
pub(super) fn unusable(context: &HealthContext, ages: &mut Ages) -> Findings {
    let state = context.state();
    let max = state.settings().health_unowned_ms_max;
    let without = unowned(context, ages, max);
    let mut findings = Findings::new();
    let troubled = unsettled::<ConnectionStatus>(state).filter_map(|(key, ..)| key.as_connection());
    let cut_off = without.iter().flat_map(|id| state.connections_of(id));
    for id in troubled.chain(cut_off).collect::<BTreeSet<_>>() {
        let message = match state.connection_status(&id) {
            None => unowned_end(&id, &without).map(|end| format!("partition {end} has no owner")),
            Some(status) => match status.state {
                _ if is_link_down(state, &id) => None,
                ConnectionState::Failed => {
                    Some(format!("failed after {} retries: {}", status.attempts, status.error))
                }
                ConnectionState::Broken => {
                    let record = state.get(&Key::connection_status(&id));
                    let long = record.is_some_and(|it| ages.of(context, it) > max);
                    long.then(|| format!("broken: {}", status.error))
                }
                _ => None,
            },
        };
        if let Some(message) = message {
            findings.insert(id.to_string(), Finding::new(Severity::Warning, message));
        }
    }
    findings
}

/// Returns whether a connection's link is down and its sender keeps dialing. `link_failing` reports that, once.
fn is_link_down(state: &State, id: &ConnectionId) -> bool {
    let [from, to] = id.ends().map(|it| Some(state.partition(&it)?.owner.as_ref()?.worker.clone()));
    let record =
        from.zip(to).and_then(|(from, to)| state.get(&Key::of::<Link>(&LinkId::new(from, to))));
    let link = record.and_then(|it| Link::of(&it.value));
    link.is_some_and(|it| it.state() == LinkState::Broken && it.from.is_direct())
}

/// Returns an end of the connection that is in `without`, the set of long-unowned partitions.
fn unowned_end(id: &ConnectionId, without: &BTreeSet<PartitionId>) -> Option<PartitionId> {
    let end = |index| PartitionId::new(id.network.clone(), index);
    [end(id.from), end(id.to)].into_iter().find(|end| without.contains(end))
}

/// Returns the partitions of networks that have had no owner for more than `max` milliseconds.
fn unowned(context: &HealthContext, ages: &mut Ages, max: u64) -> BTreeSet<PartitionId> {
    let mut without = BTreeSet::new();
    let state = context.state();
    let networks = state.all::<Network>();
    for (key, record, partition) in networks.flat_map(|(name, _)| unsettled_in(state, &name)) {
        if partition.owner.is_none() && ages.of(context, record) > max {
            without.extend(key.as_partition());
        }
    }
    without
}
