//! Mutual exclusion as the holders see it, without a look at the cluster: no two of them believe at one
//! instant that they hold a partition, a lock or a singleton, and each has a higher epoch than the last.

use std::collections::BTreeMap;

use quorate_core::Epoch;

use crate::simulation::story::{Belief, Claim, Told};

pub(super) fn check(told: &Told) -> Vec<String> {
    let mut last: BTreeMap<String, (&Belief, Epoch)> = BTreeMap::new();
    let mut found = Vec::new();
    for belief in &told.beliefs {
        let (held, epoch) = match &belief.claim {
            Claim::Partition(id, epoch) => (id.to_string(), *epoch),
            Claim::Lock(name, epoch) => (format!("lock {name}"), *epoch),
            Claim::Session(_) => continue,
        };
        let Some((before, epoch_before)) = last.insert(held, (belief, epoch)) else { continue };
        if before.until > belief.from {
            found.push(format!("two holders: {before}, and {belief}"));
        } else if epoch_before >= epoch {
            found.push(format!("the epoch did not grow: {before}, then {belief}"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::samples::{belief, epoch, told};
    use super::*;

    #[test]
    fn an_overlap_and_a_lower_epoch_are_found() {
        let after = |name, number, from| {
            let first = belief(1, Claim::Lock("a", epoch(5)), 1, 10);
            check(&told(&[first, belief(2, Claim::Lock(name, epoch(number)), from, 20)], &[])).len()
        };
        assert_eq!(after("a", 6, 11), 0);
        assert_eq!(after("a", 6, 9), 1, "while the first holds it");
        assert_eq!(after("a", 4, 11), 1, "a lower epoch");
        assert_eq!(after("b", 4, 9), 0, "another lock");
    }
}
