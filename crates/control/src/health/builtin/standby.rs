//! The health check for partitions with fewer ready standbys than their network asks for.

use quorate_core::{
    Key, Name, Network, Partition, PartitionId, Replicas, Severity,
    dataflow::network::options_key,
    internal::{
        policy::{self, PartitionFacts, SUSPECT_CRASHES, is_served},
        replicas::{of_partition, promotable, wanted_standbys},
    },
};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// How long standbys may be missing or catching up.
const MISSING_MS_MAX: u64 = 30_000;

/// Finds the networks whose standbys fail, or have been missing for too long.
pub(super) fn missing(context: &HealthContext, ages: &mut Ages) -> Findings {
    let networks = context.state().all::<Network>();
    networks
        .filter_map(|(name, _)| Some((name.to_string(), of_network(context, ages, &name)?)))
        .collect()
}

fn of_network(context: &HealthContext, ages: &mut Ages, network: &Name) -> Option<Finding> {
    let state = context.state();
    let wanted = Some(wanted_standbys(state, network) as usize).filter(|it| *it > 0)?;
    let error =
        |id: &PartitionId| of_partition(state, id).map(|it| &it.error).filter(|it| !it.is_empty());
    let mut is_old = |id: &PartitionId| {
        let keys = [Key::partition(id), Key::of::<Replicas>(id), Key::entry(options_key(network))];
        let changed = keys.iter().filter_map(|key| Some(state.get(key)?.modified)).max();
        changed.is_some_and(|at| ages.since(context, &keys[0], at) >= MISSING_MS_MAX)
    };
    let owned =
        state.all_in::<Partition>(network).filter(|(_, it)| it.owner.is_some()).map(|(id, _)| id);
    let short: Vec<_> = owned
        .filter(|id| promotable(state, id).len() < wanted && (is_old(id) || error(id).is_some()))
        .collect();
    let id = short.iter().min_by_key(|id| error(id).is_none())?;
    let behind = of_partition(state, id).and_then(|it| it.standbys.iter().find(|it| !it.is_ready));
    let is_suspect = |it: &PartitionFacts| {
        it.crashes >= SUSPECT_CRASHES || context.now_ms() < it.standby_crashes.retry_at_ms()
    };
    let cause = match (error(id), behind) {
        (Some(error), _) => format!("one failed on {error}"),
        (_, Some(it)) => format!("worker {} has not caught up", it.worker),
        _ if !is_served(state, id) => "it gets none while it is not served".to_owned(),
        _ if policy::of_partition(state, id).is_some_and(is_suspect) => {
            "workers have died with it, so it gets none for now".to_owned()
        }
        _ => "no other worker that keeps standbys has room for it, or is in another zone where spread is required".to_owned(),
    };
    let others = if short.len() > 1 {
        format!("; {} more partitions lack one", short.len() - 1)
    } else {
        String::new()
    };
    let message = format!(
        "{id} has {} of {wanted} standbys ready: {cause}{others}",
        promotable(state, id).len()
    );
    Some(Finding { value: short.len() as u64, ..Finding::new(Severity::Warning, message) })
}
