//! Keeps a network file from replacing an unrelated network, when the network's name is only that of the file.
//!
//! Two teams may each have a `pipeline.toml`. The cluster cannot know where a name came from, so the client checks this.

use std::collections::BTreeSet;

use quorate_core::{Name, NetworkSpec, Process};

use crate::{Client, Error};

/// Returns why `spec` is not a version of the stored network `name`, or `None` if it is or there is no such network.
///
/// # Errors
/// Fails if the cluster is unavailable.
pub async fn other_network(
    client: &Client,
    name: &Name,
    spec: &NetworkSpec,
) -> Result<Option<String>, Error> {
    let stored = match client.get_definition(name).await {
        Ok(found) => found.value.spec,
        Err(error) if error.is_retryable() => return Err(error),
        // There is nothing to compare with, and the apply reports a denial.
        Err(_) => return Ok(None),
    };
    Ok(missing(&stored, spec)
        .map(|what| format!("a network named {name} exists, and the file has none of its {what}")))
}

/// Names what any later version of `stored` would keep some of, and `spec` lacks entirely.
fn missing(stored: &NetworkSpec, spec: &NetworkSpec) -> Option<&'static str> {
    let ids: BTreeSet<_> = spec.processes.iter().map(|process| &process.id).collect();
    let components: BTreeSet<_> = spec.processes.iter().map(|process| &process.component).collect();
    let keeps_id = |process: &Process| ids.contains(&process.id);
    let keeps_component = |process: &Process| components.contains(&process.component);

    // One edit may change either of these in a network with a single process.
    if stored.processes.len() > 1 {
        if !stored.processes.iter().any(keeps_id) {
            return Some("processes");
        }
        if !stored.processes.iter().any(keeps_component) {
            return Some("components");
        }
    }

    let receivers: BTreeSet<_> = stored.connections.iter().map(|edge| &edge.to).collect();
    let inputs: Vec<_> =
        stored.processes.iter().filter(|process| !receivers.contains(&process.id)).collect();
    let keeps_input = inputs.iter().any(|input| keeps_id(input) || keeps_component(input));
    (!inputs.is_empty() && !keeps_input).then_some("input processes")
}

#[cfg(test)]
mod tests {
    use quorate_core::{ProcessEdge, fixtures::name};

    use super::*;

    /// A chain of `ID:COMPONENT`.
    fn chain(text: &str) -> NetworkSpec {
        let process = |word: &str| Process::new(name(&word[..1]), &word[2..]);
        let processes: Vec<_> = text.split(' ').map(process).collect();
        let edge = |pair: &[Process]| ProcessEdge {
            from: pair[0].id.clone(),
            to: pair[1].id.clone(),
            rate: 1,
        };
        NetworkSpec {
            connections: processes.windows(2).map(edge).collect(),
            processes,
            policy: Default::default(),
            connection: Default::default(),
        }
    }

    #[test]
    fn an_edited_file_is_the_same_network_and_an_unrelated_file_is_not() {
        for (stored, file, expected) in [
            ("a:in b:out", "a:in x:step b:out", None),
            ("a:in b:out", "x:in b:out", None),
            ("a:in b:out", "a:in2 b:out", None),
            ("a:step", "a:step2", None),
            ("a:step", "b:step", None),
            ("a:step", "b:other", Some("input processes")),
            ("a:in b:out", "x:in y:out", Some("processes")),
            ("a:in b:out", "a:orders b:bills", Some("components")),
            ("a:in b:out", "x:orders b:out", Some("input processes")),
        ] {
            assert_eq!(missing(&chain(stored), &chain(file)), expected, "{stored} and {file}");
        }
    }
}
