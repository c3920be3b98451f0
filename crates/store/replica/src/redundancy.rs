//! How many failures a cluster tolerates, and whether its running members could raise that. No IO.

use quorate_proto::v1;

/// Counts of a cluster's voters and running members, from which its fault tolerance follows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Redundancy {
    voters: usize,
    running_voters: usize,
    running_learners: Vec<u64>,
}

impl Redundancy {
    /// The name of the health check that raises [`Redundancy::warning`].
    pub const CHECK: &'static str = "fault_tolerance";

    /// Counts voters and learners, each given as id, whether it votes, and whether it runs.
    #[must_use]
    pub fn of(members: impl IntoIterator<Item = (u64, bool, bool)>) -> Self {
        let mut counted = Self::default();
        for (id, votes, runs) in members {
            counted.voters += usize::from(votes);
            counted.running_voters += usize::from(votes && runs);
            counted.running_learners.extend((!votes && runs).then_some(id));
        }
        counted
    }

    /// How many more voters may fail before the quorum is lost.
    #[must_use]
    pub fn failures_tolerated(&self) -> usize {
        self.running_voters.saturating_sub(self.voters / 2 + 1)
    }

    /// Returns a one-line, human-readable summary.
    #[must_use]
    pub fn summary(&self) -> String {
        let Self { voters, running_voters, .. } = self;
        let now = failures(self.failures_tolerated());
        let line = format!("the cluster tolerates {now}: {running_voters} of {voters} voters run");
        match self.possible(usize::MAX) {
            Some(best) => {
                format!("{line}. Its running members could tolerate {best}: {}", self.remedy())
            }
            None if *voters == 2 => format!("{line}, and a quorum needs both. Add a third"),
            None => line,
        }
    }

    /// Returns the summary if the cluster tolerates fewer failures than intended. Three or five
    /// voters with spare learners count as deliberate.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let intended = (self.voters | 1).max(3);
        (self.voters == 2 || self.possible(intended).is_some()).then(|| self.summary())
    }

    /// Returns the failures that at most `voters_max` of the running members would tolerate as
    /// voters, if that is more than now.
    fn possible(&self, voters_max: usize) -> Option<usize> {
        let running = self.running_voters + self.running_learners.len();
        let best = running.min(voters_max).saturating_sub(1) / 2;
        (best > self.failures_tolerated()).then_some(best)
    }

    fn remedy(&self) -> String {
        let promote = self.running_learners.first().map(|learner| {
            format!("promote learners (`quorate member promote {learner}`) or list more seeds")
        });
        let remove = (self.running_voters < self.voters)
            .then(|| "remove voters that will not return (`quorate member remove ID`)".to_owned());
        promote.into_iter().chain(remove).collect::<Vec<_>>().join(", and ")
    }
}

impl From<&v1::FaultTolerance> for Redundancy {
    fn from(tolerance: &v1::FaultTolerance) -> Self {
        let v1::FaultTolerance { voters, running, .. } = tolerance;
        let learners = running.iter().filter(|id| !voters.contains(id));
        let all = voters.iter().chain(learners);
        Self::of(all.map(|id| (*id, voters.contains(id), running.contains(id))))
    }
}

fn failures(count: usize) -> String {
    match count {
        0 => "no failure".to_owned(),
        1 => "1 failure".to_owned(),
        _ => format!("{count} failures"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_warns_when_the_cluster_is_weaker_than_intended() {
        // `V` and `L` run; `v` and `l` do not.
        for (members, tolerated, warns) in [
            ("V", 0, false),
            ("VL", 0, false),
            ("VLl", 0, false),
            ("VLL", 0, true),
            ("VV", 0, true),
            ("VVV", 1, false),
            ("VVv", 0, false),
            ("VVvL", 0, true),
            ("VVVLL", 1, false),
            ("VVVVL", 1, true),
            ("VVVVv", 1, false),
            ("VVVvv", 0, true),
        ] {
            let member = |(id, it): (u64, char)| (id, "Vv".contains(it), it.is_uppercase());
            let counted = Redundancy::of((1..).zip(members.chars()).map(member));
            let found = (counted.failures_tolerated(), counted.warning().is_some());
            assert_eq!(found, (tolerated, warns), "{members}");
        }
    }
}
