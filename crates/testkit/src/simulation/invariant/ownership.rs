//! The cluster takes a partition from a worker only when the client library no longer lets that
//! worker act for it. Epochs only grow, also
//! those under which a process runs, whatever partition and worker it goes to. What is written under
//! the guard of a grant is written while that grant lasts.

use std::collections::BTreeMap;

use quorate_check::ownership::Grants;
use quorate_core::{Key, PartitionId, PartitionState, Record, SessionId};

use crate::simulation::story::{Asked, Belief, Claim, Told};

type Partitions = BTreeMap<PartitionId, Grants<SessionId>>;

pub(super) fn check(told: &Told) -> Vec<String> {
    let (partitions, mut found) = grants(told);
    found.extend(unfounded(told, &partitions));
    found.extend(fenced(told));
    found.extend(guarded(told, &partitions));
    found
}

/// The grants of each partition, and the epochs among them that did not increase.
fn grants(told: &Told) -> (Partitions, Vec<String>) {
    let (mut partitions, mut found) = (Partitions::new(), Vec::new());
    for (revision, applied) in &told.events {
        for change in &applied.event.changes {
            let Some(id) = change.key.as_partition() else { continue };
            let owner = match change.current.as_ref().map(|record| &record.value) {
                Some(Record::Partition(partition)) => {
                    partition.owner.as_ref().map(|owner| owner.session).zip(partition.epoch)
                }
                _ => None,
            };
            if let Some(new) = partitions.entry(id.clone()).or_default().record(*revision, owner)
                && let Some(highest) = new.not_above
            {
                found.push(format!("{id}: epoch {} after {highest}", new.epoch));
            }
        }
    }
    (partitions, found)
}

/// The beliefs that began without a grant, or lasted after the cluster had taken the partition from
/// their session. A change of the network can give that session a new epoch, which ends nothing.
fn unfounded(told: &Told, partitions: &Partitions) -> Vec<String> {
    let wrong = |belief: &Belief| {
        let Claim::Partition(id, epoch) = &belief.claim else { return None };
        let grants = partitions.get(id).map(Grants::all).unwrap_or_default();
        let Some(first) = grants.iter().position(|grant| grant.epoch == *epoch) else {
            return Some(format!("there was no such grant: {belief}"));
        };
        let mut end = grants[first].end;
        for next in &grants[first + 1..] {
            if next.owner == grants[first].owner && Some(next.from) == end {
                end = next.end;
            }
        }
        let ended_at = told.events[&end?].at;
        (ended_at < belief.until).then(|| format!("the grant ended at {ended_at:?}, but {belief}"))
    };
    told.beliefs.iter().filter_map(wrong).collect()
}

/// The processes that went to another partition or owner and not into a higher epoch.
fn fenced(told: &Told) -> Vec<String> {
    let mut runs = BTreeMap::new();
    let mut found = Vec::new();
    for change in told.events.values().flat_map(|applied| &applied.event.changes) {
        let Some(Record::Partition(partition)) = change.current.as_ref().map(|it| &it.value) else {
            continue;
        };
        let (Some(owner), Some(epoch)) = (&partition.owner, partition.epoch) else { continue };
        if partition.state == PartitionState::Deleted {
            continue;
        }
        for process in &partition.processes {
            let now = (epoch, &change.key, owner.session);
            let before = runs.insert(&process.id, now).unwrap_or(now);
            if before != now && before.0 >= now.0 {
                found.push(format!("{}: runs in {now:?} after {before:?}", process.id));
            }
        }
    }
    found
}

/// The writes that were accepted under a grant that was none, any more or yet.
fn guarded(told: &Told, partitions: &Partitions) -> Vec<String> {
    let mut asked = BTreeMap::new();
    for call in &told.calls {
        if let Asked::Guarded { partition, epoch, key, value } = &call.asked {
            asked.insert((key, value), (partition, *epoch));
        }
    }
    let mut found = Vec::new();
    let changes = told.events.iter().flat_map(|(revision, applied)| {
        applied.event.changes.iter().map(move |change| (revision, change))
    });
    for (revision, change) in changes {
        let Some(Record::Entry(entry)) = change.current.as_ref().map(|it| &it.value) else {
            continue;
        };
        let Some(&(partition, epoch)) = asked.get(&(&change.key, &entry.value)) else { continue };
        let now = partitions.get(partition).and_then(|grants| grants.writable_epoch(*revision));
        if now != Some(epoch) {
            found.push(format!(
                "revision {revision} was accepted under epoch {epoch} of {:?}, which was owned in \
                 {now:?}",
                Key::partition(partition)
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::samples::{
        belief, done, epoch, event, granted, guarded, runs, session, told,
    };
    use super::*;
    use crate::simulation::story::End;

    #[test]
    fn an_early_grant_an_old_epoch_and_a_belief_without_a_grant_are_found() {
        let (one, other) = (session(1), session(2));
        let found = |believed, (owner, number, at)| {
            let claim = Claim::Partition(PartitionId::parse("net/0").unwrap(), epoch(believed));
            let grants = [granted(3, one, 3, 1), granted(4, owner, number, at)];
            check(&told(&[belief(1, claim, 2, 10)], &grants)).len()
        };
        assert_eq!(found(3, (other, 4, 10)), 0);
        assert_eq!(found(3, (other, 4, 9)), 1, "while the first may act");
        assert_eq!(found(3, (one, 4, 9)), 0, "a new epoch of the same owner");
        assert_eq!(found(3, (other, 2, 10)), 1, "an older epoch");
        assert_eq!(found(7, (other, 4, 10)), 1, "never granted");
    }

    #[test]
    fn a_process_that_comes_without_a_higher_epoch_is_found() {
        let one = session(1);
        let moved = |epoch| {
            let before =
                [runs(3, "net/0", &["a", "b"], one, 3, 1), runs(4, "net/1", &["c"], one, 4, 1)];
            let after =
                [runs(6, "net/0", &["a"], one, epoch, 2), runs(7, "net/1", &["b"], one, epoch, 2)];
            check(&told(&[], &[before, after].concat())).len()
        };
        assert_eq!(moved(6), 0);
        // The partition has an epoch that is used already, and so has what was in it.
        assert!(moved(3) > 0);
    }

    #[test]
    fn a_write_under_an_old_grant_is_found() {
        let (one, other) = (session(1), session(2));
        let grants = [granted(3, one, 3, 1), granted(5, other, 5, 10)];
        let accepted = |revision, epoch, end| {
            let mut told = told(&[], &grants);
            told.events.extend([event(revision, "g", "written")]);
            told.calls.push(guarded("written", epoch, end));
            check(&told).len()
        };
        assert_eq!(accepted(4, 3, done(4)), 0);
        assert_eq!(accepted(6, 5, done(6)), 0);
        assert_eq!(accepted(6, 3, done(6)), 1, "another owns it");
        assert_eq!(accepted(6, 3, End::Unknown), 1, "whatever its caller was told");
        assert_eq!(accepted(4, 5, done(4)), 1, "before it was granted");
        assert_eq!(accepted(2, 3, done(2)), 1, "nobody owns it");
    }
}
