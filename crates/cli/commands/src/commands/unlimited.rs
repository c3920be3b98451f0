//! Warns about resources that a network needs but a worker does not declare. Such a resource is
//! unlimited on that worker.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Name, NetworkSpec, Resources, internal::shard_set::set_of};

use super::Context;
use crate::output;

/// The stored names of CPU and memory, each with its alias in files and flags. Records that other
/// programs write may use either name, and the two are then different resources.
const STORED: [(&str, &str); 2] =
    [(Resources::CPU_MILLIS, "cpu"), (Resources::MEMORY_BYTES, "memory")];

/// Warns on standard error about resources that the cluster's workers do not declare. Errors are
/// ignored, since the command has already done its work.
pub(super) async fn warn_of_cluster(context: &Context, spec: &NetworkSpec) {
    let Ok(client) = context.client() else { return };
    let Ok(found) = client.list_workers().without_loads().await else { return };
    let workers = found.value.into_iter().filter(|it| set_of(&it.worker.value).is_none());
    warn(spec, &workers.map(|it| (it.name, it.worker.value.capacity.clone())).collect::<Vec<_>>());
}

/// Warns on standard error about resources that `workers` do not declare.
pub(super) fn warn(spec: &NetworkSpec, workers: &[(Name, Resources)]) {
    for warning in warnings(spec, workers) {
        output::note(&format!("warning: {warning}"));
    }
}

fn warnings(spec: &NetworkSpec, workers: &[(Name, Resources)]) -> Vec<String> {
    let needed = spec.processes.iter().flat_map(|process| process.needs.iter());
    let needed: BTreeSet<&Name> = needed.map(|(name, _)| name).collect();
    // A worker that declares no resources is meant to be unlimited.
    let limited: BTreeMap<&Name, &Resources> =
        workers.iter().map(|(name, has)| (name, has)).filter(|(_, has)| !has.is_empty()).collect();
    needed.into_iter().filter_map(|resource| warning(resource, &limited)).collect()
}

fn warning(resource: &Name, workers: &BTreeMap<&Name, &Resources>) -> Option<String> {
    let lacks = |has: &Resources| has.get(resource) == 0;
    let lacking: Vec<_> =
        workers.iter().filter(|(_, has)| lacks(has)).map(|(name, _)| name).collect();
    let (first, others) = lacking.split_first()?;
    let who = match others.len() {
        0 => {
            format!("worker {first} does not declare {resource}, so its {resource} is not limited")
        }
        1 => format!("worker {first} and 1 other do not declare {resource}: theirs is not limited"),
        more => {
            format!(
                "worker {first} and {more} others do not declare {resource}: theirs is not limited"
            )
        }
    };
    let twins = STORED.iter().flat_map(|(stored, read)| [(*stored, *read), (*read, *stored)]);
    let twin = twins.filter(|(name, _)| *name == resource.as_str()).find_map(|(_, twin)| {
        let twin = Name::new(twin).ok()?;
        workers.values().any(|has| has.get(&twin) > 0).then_some(twin)
    });
    Some(match twin {
        None => who,
        Some(twin) => format!("{who}. {twin}, which is declared, is another resource"),
    })
}

#[cfg(test)]
mod tests {
    use quorate_core::{ConnectionPolicy, Parallelism, PartitionPolicy, Process, fixtures::name};

    use super::*;

    fn resources(names: &[&str]) -> Resources {
        names.iter().map(|it| (name(it), 1)).collect()
    }

    fn warned(needs: &[&str], workers: &[&[&str]]) -> Vec<String> {
        let process = Process {
            id: name("p"),
            component: "c".into(),
            needs: resources(needs),
            parallelism: Parallelism { min: 1, max: 1 },
            requires: BTreeMap::new(),
            affinity: None,
            anti_affinity: None,
        };
        let spec = NetworkSpec {
            processes: vec![process],
            connections: Vec::new(),
            policy: PartitionPolicy::default(),
            connection: ConnectionPolicy::default(),
        };
        let named =
            workers.iter().zip(1..).map(|(has, at)| (name(&format!("w{at}")), resources(has)));
        warnings(&spec, &named.collect::<Vec<_>>())
    }

    #[test]
    fn a_worker_that_declares_others_but_not_this_one_is_named() {
        assert_eq!(
            warned(&["gpu"], &[&["gpu"], &["cpu_millis"]]),
            ["worker w2 does not declare gpu, so its gpu is not limited"]
        );
        let of_two = warned(&["gpu"], &[&["a"], &["a"]]);
        assert_eq!(of_two, ["worker w1 and 1 other do not declare gpu: theirs is not limited"]);
        assert_eq!(
            warned(&["gpu"], &[&[], &["gpu"]]),
            [""; 0],
            "who declares nothing takes anything"
        );
        assert_eq!(warned(&[], &[&["gpu"]]), [""; 0]);
    }

    #[test]
    fn two_names_for_the_same_thing_are_told_apart() {
        let warning = warned(&["cpu_millis"], &[&["cpu"]]).remove(0);
        assert!(warning.ends_with(". cpu, which is declared, is another resource"), "{warning}");
        let warning = warned(&["memory"], &[&["memory_bytes"]]).remove(0);
        assert!(
            warning.ends_with(". memory_bytes, which is declared, is another resource"),
            "{warning}"
        );
    }
}
