//! The gRPC statuses of failed or rejected reads and writes.

use std::time::Duration;

use quorate_control::planner::NoPlan;
use quorate_proto::{ErrorDetails, Reason, WriteOutcome};
use quorate_replica::outcome::{Unanswered, details};
use tonic::Status;

/// The retry delay when the planner is at capacity.
const PLAN_AGAIN: Duration = Duration::from_secs(1);

/// Returns the status of a failed read. Its outcome is always "not applied".
pub fn read(unanswered: &Unanswered) -> Status {
    details(unanswered).with_outcome(WriteOutcome::NotApplied).into()
}

/// Returns the status of a failed write, which says whether it may have been applied.
pub fn write(unanswered: &Unanswered) -> Status {
    details(unanswered).into()
}

/// Returns whether a status has this reason in its details.
pub(crate) fn has_reason(status: &Status, reason: Reason) -> bool {
    ErrorDetails::from_status(status).is_some_and(|details| details.reason == Some(reason))
}

/// Returns the status for a failure to plan. Nothing was applied.
pub(crate) fn plan(no_plan: NoPlan) -> Status {
    let details = |reason| ErrorDetails::new(reason, no_plan.to_string());
    match no_plan {
        NoPlan::Busy { .. } => details(Reason::Overloaded).with_retry_after(PLAN_AGAIN),
        NoPlan::TooLarge { .. } => details(Reason::LimitExceeded),
        _ => details(Reason::PreconditionFailed),
    }
    .with_outcome(WriteOutcome::NotApplied)
    .into()
}

/// The reason, as counted in metrics.
pub(crate) fn reason(unanswered: &Unanswered) -> &'static str {
    details(unanswered).reason.map_or("", Reason::as_str)
}

/// Returns the status for a call that panicked. It has no error details, since the outcome is
/// unknown.
pub fn panicked() -> Status {
    Status::internal("the coordinator panicked while it served this call; its log says where")
}

#[cfg(test)]
mod tests {
    use quorate_core::{MemberId, Revision};
    use quorate_replica::outcome::Fate;
    use tonic::Code;

    use super::*;

    fn sent(status: &Status) -> (Code, ErrorDetails) {
        (status.code(), ErrorDetails::from_status(status).expect("has details"))
    }

    #[test]
    fn a_write_says_whether_it_was_applied() {
        for (fate, outcome) in
            [(Fate::NotApplied, WriteOutcome::NotApplied), (Fate::Unknown, WriteOutcome::Unknown)]
        {
            let lost = Unanswered::Unavailable {
                fate,
                leader: Some(MemberId(2)),
                message: "no contact".into(),
            };
            let (code, details) = sent(&write(&lost));
            assert_eq!((code, details.reason), (Code::Unavailable, Some(Reason::NoQuorum)));
            assert_eq!((details.outcome, details.leader), (outcome, Some(MemberId(2))));
            assert_eq!(details.message, "no contact");
            assert_eq!(sent(&write(&Unanswered::Stopped { fate })).1.outcome, outcome);
            assert_eq!(sent(&read(&lost)).1.outcome, WriteOutcome::NotApplied);
        }
    }

    #[test]
    fn overload_says_when_to_retry() {
        let full = Unanswered::Overloaded { limit: 5, retry_after: Duration::from_millis(20) };
        let (code, details) = sent(&write(&full));
        assert_eq!((code, details.reason), (Code::ResourceExhausted, Some(Reason::Overloaded)));
        assert_eq!(details.outcome, WriteOutcome::NotApplied);
        assert_eq!(details.retry_after, Some(Duration::from_millis(20)));
        assert_eq!(reason(&full), "OVERLOADED");
    }

    #[test]
    fn what_was_not_planned_was_not_applied() {
        let (code, details) = sent(&plan(NoPlan::Busy { max: 4 }));
        assert_eq!((code, details.reason), (Code::ResourceExhausted, Some(Reason::Overloaded)));
        assert_eq!(details.outcome, WriteOutcome::NotApplied);
        assert!(details.message.ends_with("limits.plans_max = 4"), "{details:?}");
        assert_eq!(sent(&plan(NoPlan::Panicked)).1.reason, Some(Reason::PreconditionFailed));
    }

    #[test]
    fn a_revision_not_reached_is_a_missed_deadline() {
        let early = Unanswered::NotReached { wanted: Revision(9), current: Revision(5) };
        let (code, details) = sent(&read(&early));
        assert_eq!((code, details.reason), (Code::DeadlineExceeded, Some(Reason::FutureRevision)));
    }
}
