//! One-line summaries of the rows of views, for `quorate watch`.

use quorate_core::streams::view::{Endpoint, Grant, Path, Route};

use super::pools::{allocation_summary, units};

pub(super) fn route(route: &Route) -> String {
    let owner = route.owner.as_ref().map(|it| format!("on {}", endpoint(it)));
    let parent = (route.served_by != route.partition).then(|| format!("in {}", route.served_by));
    words(&[
        route.state.as_str(),
        &owner.unwrap_or_default(),
        &parent.unwrap_or_default(),
        &route.error,
    ])
}

pub(super) fn grant(grant: &Grant) -> String {
    words(&[&allocation_summary(&grant.allocation), &units(&grant.status.units), &holder(grant)])
}

pub(super) fn path(path: &Path) -> String {
    let [from, to] =
        [&path.sender, &path.receiver].map(|it| it.as_ref().map_or("-".to_owned(), endpoint));
    words(&[path.state.map_or("pending", |it| it.as_str()), &from, "->", &to, &path.error])
}

/// Names a grant's worker, or else the label of its session.
fn holder(grant: &Grant) -> String {
    grant.holder_worker.as_ref().map_or(grant.holder_label.clone(), ToString::to_string)
}

/// Joins the parts that are not empty.
pub(super) fn words(parts: &[&str]) -> String {
    parts.iter().copied().filter(|it| !it.is_empty()).collect::<Vec<_>>().join(" ")
}

fn endpoint(endpoint: &Endpoint) -> String {
    format!("{} ({})", endpoint.worker, endpoint.address)
}
