//! Builds a canonical spec (sorted, unique and complete) from a parsed file.
//!
//! Invariant: both formats pass through here, so the same rules between processes and connections
//! apply to both. Each part carries its source field, for error messages.

use std::collections::BTreeMap;

use quorate_core::{Name, NetworkSpec, PartitionPolicy, Process, ProcessEdge};

use super::field::{Field, Invalid};

/// The processes parsed so far, by id, each with its field path.
#[derive(Default)]
pub(super) struct Processes {
    by_id: BTreeMap<Name, (Process, String)>,
}

impl Processes {
    /// Adds a process that was read from `item`.
    pub(super) fn add(&mut self, process: Process, item: &Field<'_, '_>) -> Result<(), Invalid> {
        if let Some((_, first)) = self.by_id.get(&process.id) {
            let rule = format!("{:?} is already {first}", process.id.as_str());
            return Err(item.required("id")?.invalid(rule));
        }
        self.by_id.insert(process.id.clone(), (process, item.path()));
        Ok(())
    }

    /// Resolves the process that `field` refers to.
    pub(super) fn named_by(&self, field: &Field<'_, '_>) -> Result<Name, Invalid> {
        let text = field.text()?;
        let found = Name::new(text).ok().and_then(|name| self.by_id.get_key_value(&name));
        found.map(|(name, _)| name.clone()).ok_or_else(|| {
            let shown: String = text.chars().take(128).collect();
            field.invalid(format!("there is no process {shown:?}"))
        })
    }

    pub(super) fn get_mut(&mut self, id: &Name) -> Option<&mut Process> {
        self.by_id.get_mut(id).map(|(process, _)| process)
    }

    /// Builds the spec from these processes and `connections`. `list` is the field that the
    /// processes were read from.
    pub(super) fn into_spec(
        self,
        connections: BTreeMap<(Name, Name), u64>,
        policy: PartitionPolicy,
        list: &Field<'_, '_>,
    ) -> Result<NetworkSpec, Invalid> {
        if self.by_id.is_empty() {
            return Err(list.invalid("a network has at least one process"));
        }
        self.check_demand()?;
        let processes = self.by_id.into_values().map(|(process, _)| process).collect();
        let edge = |((from, to), rate)| ProcessEdge { from, to, rate };
        let connections = connections.into_iter().map(edge).collect();
        Ok(NetworkSpec { processes, connections, policy, connection: Default::default() })
    }

    /// Checks that the total demand for each resource fits in a `u64`.
    fn check_demand(&self) -> Result<(), Invalid> {
        let mut total: BTreeMap<&Name, u64> = BTreeMap::new();
        for (process, path) in self.by_id.values() {
            for (resource, amount) in process.needs.iter() {
                let sum = total.entry(resource).or_default();
                let demand = amount.checked_mul(u64::from(process.parallelism.min));
                *sum =
                    demand.and_then(|demand| sum.checked_add(demand)).ok_or_else(|| Invalid {
                        offset: None,
                        field: format!("{path}.needs.{resource}"),
                        rule: "the sum over all processes must be below 2^64".to_owned(),
                    })?;
            }
        }
        Ok(())
    }
}
