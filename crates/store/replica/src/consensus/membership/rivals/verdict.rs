//! Decides which of two clusters serves. Pure, without time, and symmetric: both sides reach the same verdict.
//!
//! The *new* cluster is the one that replaces the other, or else the one that was restored later. The first
//! difference decides:
//!
//! 1. The operator has forced the new cluster, or rejected one.
//! 2. One has the later write (see `writes`), which is the new one if both have accepted writes.
//! 3. Their data is equal: the old one continues if it serves already.
//!
//! Members that are too few to serve interrupt no cluster. A cluster that has yielded keeps waiting while the
//! other is down.

use std::cmp::Ordering;

use super::{side::Side, writes};

/// What a member does about a rival.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Serve,
    /// It waits as long as the rival may accept writes.
    Hold,
    /// It waits, also after restarts of either side.
    Yield,
    /// It stops for good: it was replaced by force, or has never served.
    Exit,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loser {
    Old,
    New,
}

/// Returns what the members of `own` do about `other`.
pub(super) fn verdict(own: &Side, other: &Side) -> Verdict {
    debug_assert!(own.is_rival(other));
    if own.is_newer(other) { of_new(other, own) } else { of_old(own, other) }
}

fn of_old(old: &Side, new: &Side) -> Verdict {
    if is_forced_out(old, new) {
        return Verdict::Exit;
    }
    // The new cluster may be about to accept its first write, which would reverse the verdict.
    let may_be_overtaken = new.has_started && new.is_active && can_replace(old, new);
    match loser(old, new) {
        Some(Loser::Old) => Verdict::Yield,
        _ if may_be_overtaken && !old.has_quorum => Verdict::Hold,
        _ => Verdict::Serve,
    }
}

fn of_new(old: &Side, new: &Side) -> Verdict {
    if is_forced_out(old, new) {
        // The former leases are renewed until the old cluster stops.
        let is_early = new.is_newcomer() && old.has_quorum;
        return if is_early { Verdict::Hold } else { Verdict::Serve };
    }
    match loser(old, new) {
        Some(Loser::New) if new.is_newcomer() && !new.is_rejected => Verdict::Exit,
        Some(Loser::New) => Verdict::Yield,
        _ if old.has_quorum && !new.has_quorum => Verdict::Hold,
        _ => Verdict::Serve,
    }
}

fn loser(old: &Side, new: &Side) -> Option<Loser> {
    if old.is_rejected != new.is_rejected {
        return Some(if old.is_rejected { Loser::Old } else { Loser::New });
    }

    let has_old_yielded = old.yields_to.contains(&new.cluster());
    let has_new_yielded = new.yields_to.contains(&old.cluster());
    let is_old_first = has_new_yielded
        || old.has_quorum
        || new.is_newcomer() && old.has_running_quorum && old.yields_to.is_empty();
    if !can_replace(old, new) {
        return is_old_first.then_some(Loser::New);
    }

    match compare_data(old, new) {
        Ordering::Less => {
            (has_old_yielded || new.has_running_quorum || !old.has_quorum).then_some(Loser::Old)
        }
        Ordering::Greater => (has_new_yielded || old.has_running_quorum).then_some(Loser::New),
        Ordering::Equal if is_old_first => Some(Loser::New),
        // Three clusters could otherwise wait for each other.
        Ordering::Equal => (new.has_started && new.yields_to.is_empty()).then_some(Loser::Old),
    }
}

fn compare_data(old: &Side, new: &Side) -> Ordering {
    match writes::compare(&old.last_write, &new.last_write) {
        // A survivor's entry that the old cluster lacks is uncommitted, or will reach these members.
        Ordering::Less if !new.has_data_beyond(old) => Ordering::Equal,
        order => order,
    }
}

fn is_forced_out(old: &Side, new: &Side) -> bool {
    new.is_forced() && new.is_kin(old)
}

/// False for a restore drill on other machines that names those of `old`, and for an unrelated backup that has not served.
fn can_replace(old: &Side, new: &Side) -> bool {
    let is_in_place =
        new.places().any(|it| old.addresses.contains(it) || old.configured.contains(it));
    if new.is_kin(old) {
        return is_in_place || !new.replaces(old.cluster());
    }
    is_in_place && new.has_started
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

    /// Cluster 1, and cluster 2, which was recovered from it. Both serve, with equal data.
    fn sides() -> (Side, Side) {
        let mut live = Side {
            has_quorum: true,
            has_running_quorum: true,
            is_active: true,
            addresses: ["m1".to_owned()].into(),
            restore_epoch: 0,
            ..Side::planned("a", &[1])
        };
        live.last_write.cluster_id = 1;
        live.last_write.term = 2;
        live.last_write.revision = 5;
        let old = Side { id: 1, lineage: None, ..live.clone() };
        (old, Side { id: 2, restore_epoch: 9, has_started: true, ..live })
    }

    type Change = fn(&mut Side, &mut Side);

    const OLD_WROTE: Change = |old, _| old.last_write.term = 3;
    const NEW_WROTE: Change = |_, new| {
        new.last_write.restore_epoch = 9;
        new.last_write.cluster_id = 2;
    };
    const UNCOMMITTED: Change = |_, new| new.last_write.revision = 50;
    const OLD_STARTS: Change = |old, _| old.has_quorum = false;
    const OLD_LOST: Change = |old, _| lose_quorum(old);
    const NEW_LOST: Change = |_, new| lose_quorum(new);
    const OLD_YIELDED: Change = |old, new| yield_to(old, new);
    const NEW_YIELDED: Change = |old, new| yield_to(new, old);
    const NEWCOMER: Change = |_, new| {
        new.has_started = false;
        new.has_quorum = false;
    };
    const FORCED: Change = |_, new| new.lineage.as_mut().unwrap().is_forced = true;
    const DRILL: Change = |_, new| new.addresses = ["m9".to_owned()].into();
    const UNRELATED: Change = |_, new| new.lineage.as_mut().unwrap().former_cluster_ids = vec![7];
    const NEW_REJECTED: Change = |_, new| new.is_rejected = true;

    fn lose_quorum(side: &mut Side) {
        side.has_quorum = false;
        side.has_running_quorum = false;
    }

    fn yield_to(side: &mut Side, other: &Side) {
        side.yields_to.insert(other.cluster());
        side.has_quorum = false;
        side.is_active = false;
    }

    /// Returns the verdicts of the old cluster and of the new one.
    fn verdicts(changes: &[Change]) -> [Verdict; 2] {
        let (mut old, mut new) = sides();
        changes.iter().for_each(|change| change(&mut old, &mut new));
        [verdict(&old, &new), verdict(&new, &old)]
    }

    #[test]
    fn a_side_without_data_displaces_none_that_has() {
        assert_eq!(verdicts(&[OLD_WROTE]), [Serve, Yield]);
        assert_eq!(verdicts(&[OLD_WROTE, UNCOMMITTED, OLD_STARTS]), [Hold, Yield]);
        assert_eq!(verdicts(&[OLD_WROTE, OLD_STARTS, NEW_YIELDED]), [Serve, Yield]);
        assert_eq!(verdicts(&[OLD_WROTE, OLD_LOST, NEW_YIELDED]), [Serve, Yield]);
        assert_eq!(verdicts(&[OLD_WROTE, OLD_STARTS, NEWCOMER]), [Serve, Exit]);
        assert_eq!(verdicts(&[OLD_WROTE, FORCED]), [Exit, Serve]);
        assert_eq!(verdicts(&[NEW_WROTE]), [Yield, Serve]);
        assert_eq!(verdicts(&[UNCOMMITTED]), [Serve, Yield]);
    }

    /// Otherwise `recover` and `snapshot restore` would take that successor for a drill, and not refuse.
    #[test]
    fn a_cluster_that_is_about_to_be_made_competes_with_a_successor_that_runs() {
        let (_, mut successor) = sides();
        successor.configured = ["m1".to_owned()].into();
        assert!(Side::planned("a", &[1]).is_rival(&successor));
    }

    #[test]
    fn former_members_wait() {
        assert_eq!(verdicts(&[OLD_STARTS]), [Yield, Serve]);
        assert_eq!(verdicts(&[OLD_WROTE, OLD_LOST]), [Hold, Serve]);
        assert_eq!(verdicts(&[OLD_WROTE, NEW_WROTE]), [Yield, Serve]);
        assert_eq!(verdicts(&[OLD_WROTE, NEW_WROTE, OLD_YIELDED, NEW_LOST]), [Yield, Serve]);
        assert_eq!(verdicts(&[OLD_WROTE, NEW_WROTE, OLD_STARTS, UNRELATED]), [Yield, Serve]);
    }

    #[test]
    fn a_write_does_not_help_every_new_cluster() {
        assert_eq!(verdicts(&[NEW_WROTE, NEW_LOST]), [Serve, Hold]);
        assert_eq!(verdicts(&[NEW_WROTE, DRILL]), [Serve, Yield]);
        assert_eq!(verdicts(&[NEW_WROTE, UNRELATED, NEWCOMER]), [Serve, Exit]);
        assert_eq!(verdicts(&[NEW_WROTE, NEW_REJECTED]), [Serve, Yield]);
    }

    #[test]
    fn never_do_both_serve_or_both_give_up() {
        let all = [
            OLD_WROTE,
            NEW_WROTE,
            UNCOMMITTED,
            OLD_STARTS,
            OLD_LOST,
            NEW_LOST,
            OLD_YIELDED,
            NEW_YIELDED,
            NEWCOMER,
            FORCED,
            DRILL,
            UNRELATED,
            NEW_REJECTED,
        ];
        for subset in 0..1_u32 << all.len() {
            let (mut old, mut new) = sides();
            let changes = all.iter().enumerate().filter(|(bit, _)| subset & (1 << bit) != 0);
            changes.for_each(|(_, change)| change(&mut old, &mut new));

            let both = [verdict(&old, &new), verdict(&new, &old)];
            assert!(both != [Serve; 2] || !old.has_quorum || !new.has_quorum, "{old:?} {new:?}");
            assert!(both != [Hold; 2], "{old:?} {new:?}");
            assert!(!both.iter().all(|it| matches!(it, Yield | Exit)), "{old:?} {new:?}");
        }
    }
}
