//! What the program has been told to serve: a dataflow network, or a set that divides its work in one way. Pure.

use quorate_core::{
    Load, Name, PartitionId, PlacedProcess,
    internal::shard_set::{ShardSet, former},
};

use super::definition::Definition;

/// What the program serves or follows.
#[derive(Debug, Clone)]
pub(super) enum Mode {
    Network(Name),
    Set { set: ShardSet, is_resizable: bool },
}

impl Mode {
    /// Returns the name of the set or network.
    pub(super) fn name(&self) -> &Name {
        match self {
            Self::Network(name) => name,
            Self::Set { set, .. } => &set.name,
        }
    }

    pub(super) fn is_named(&self) -> bool {
        matches!(self, Self::Set { set, .. } if set.is_named)
    }

    /// Returns the number of shards that a hashed set had at the start.
    pub(super) fn count(&self) -> Option<u32> {
        match self {
            Self::Set { set, .. } if !set.is_named => Some(set.count),
            _ => None,
        }
    }

    /// Returns the highest load of a partition: a utilization in a network, and a number in any unit in a set.
    pub(super) fn load_max(&self) -> f64 {
        match self {
            Self::Network(_) => 1.0,
            Self::Set { .. } => Load::NUMBER_MAX,
        }
    }

    /// Returns whether a partition of a set is not exactly one shard, so that no event can describe it.
    pub(super) fn is_merged(&self, id: &PartitionId, processes: &[PlacedProcess]) -> bool {
        matches!(self, Self::Set { .. }) && former::is_merged(id, processes)
    }

    /// Returns why the program cannot serve what its name now stands for, if it cannot.
    pub(super) fn conflict(&self, current: &Definition) -> Option<String> {
        let now = match (self, current) {
            (_, Definition::Missing) | (Self::Network(_), Definition::Network) => return None,
            (Self::Set { set, is_resizable }, Definition::Set(found))
                if found.initial_count == set.initial_count
                    && (*is_resizable || !found.is_resized) =>
            {
                return None;
            }
            (_, Definition::Network) => "a dataflow network".to_owned(),
            (_, Definition::Set(found)) => describe(found),
        };
        let expected = match self {
            Self::Network(_) => "a dataflow network".to_owned(),
            Self::Set { set, .. } => describe(set),
        };
        Some(format!(
            "{} was deleted or created anew, and is now {now}. This program was started for {expected}, so start the sidecar again",
            self.name()
        ))
    }

    /// Parses the id of one of its partitions. The error is a message for the program's author.
    pub(super) fn partition_id(&self, text: &str) -> Result<PartitionId, String> {
        let name = self.name();
        let is_own =
            |id: &PartitionId| id.network == *name && (self.is_named() || id.number().is_some());
        PartitionId::parse(text).filter(is_own).ok_or_else(|| {
            let example = if self.is_named() { "acme" } else { "0" };
            format!("`partition` must be that of an event, such as \"{name}/{example}\"")
        })
    }
}

fn describe(set: &ShardSet) -> String {
    if set.is_named { "a named set".to_owned() } else { format!("a set of {} shards", set.count) }
}

#[cfg(test)]
mod tests {
    use quorate_core::fixtures::name;

    use super::*;

    #[test]
    fn a_program_serves_a_later_set_only_if_it_divides_the_work_alike() {
        let four = ShardSet::new("s", 4).unwrap();
        let named = ShardSet::named("s").unwrap();
        let definitions = [
            Definition::Missing,
            Definition::Network,
            Definition::Set(four.clone()),
            Definition::Set(ShardSet { count: 8, is_resized: true, ..four.clone() }),
            Definition::Set(ShardSet::new("s", 8).unwrap()),
            Definition::Set(named.clone()),
        ];
        let served = |mode: Mode| -> Vec<usize> {
            (0..definitions.len()).filter(|at| mode.conflict(&definitions[*at]).is_none()).collect()
        };

        assert_eq!(served(Mode::Network(name("s"))), [0, 1]);
        assert_eq!(served(Mode::Set { set: four.clone(), is_resizable: false }), [0, 2]);
        assert_eq!(served(Mode::Set { set: four, is_resizable: true }), [0, 2, 3]);
        assert_eq!(served(Mode::Set { set: named, is_resizable: false }), [0, 5]);
    }
}
