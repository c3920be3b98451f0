//! Warns of a network that its pool cannot serve. Pure.

use quorate_core::{Name, NetworkSpec, Resources, State, dataflow::definition::NetworkOptions};
use quorate_plan::internal::Excess;

use super::{definition::stored_options, shards::Logical};

/// Returns a warning if a network could never be granted by its pool, or would take nothing from it. Neither is an error, since
/// the pool can be changed later. Without `options`, the stored ones apply.
#[must_use]
pub fn pool_warning(
    state: &State,
    name: &Name,
    spec: &NetworkSpec,
    options: Option<&NetworkOptions>,
) -> Option<String> {
    let (pool_name, tenant) = spec.policy.source()?;
    let pool = state.pool(pool_name)?;
    let needs = least_needs(state, name, spec, options)?;
    let pooled: Resources = needs
        .iter()
        .filter(|(resource, _)| pool.capacity.get(resource) > 0)
        .map(|(resource, amount)| (resource.clone(), amount))
        .collect();

    if pooled.is_empty() && !needs.is_empty() {
        let names: Vec<&str> = needs.iter().map(|(resource, _)| resource.as_str()).collect();
        let names = names.join(" or ");
        return Some(format!(
            "the network takes nothing from pool {pool_name}, which has no {names}"
        ));
    }
    let excess = Excess::of(pool, tenant, &pooled)?;
    Some(format!("the network can never fit pool {pool_name}, so it will not run: {excess}"))
}

/// Sums the needs of all shards of all processes, at their lowest parallelism. `None` if the apply fails anyway.
fn least_needs(
    state: &State,
    name: &Name,
    spec: &NetworkSpec,
    options: Option<&NetworkOptions>,
) -> Option<Resources> {
    let options = options.cloned().or_else(|| stored_options(state, name).ok())?;
    let stored = Logical::of(state, name);
    let spec = stored.read(spec.clone()).ok()?;
    let counts = stored.counts_for(&spec, &options).ok()?;

    let mut needs = Resources::default();
    for process in &spec.processes {
        let shards = counts.get(&process.id).copied().unwrap_or(1);
        needs.add(&process.needs, process.parallelism.min.saturating_mul(shards));
    }
    Some(needs)
}
