//! Health checks for membership: unreachable members and fault tolerance.

use quorate_core::{
    Severity,
    internal::{Presence, presence},
};
use quorate_replica::{
    members::{MemberInfo, Standing},
    other_members::takes_part,
    redundancy::Redundancy,
};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// Finds members that do not respond, except learners that were stopped gracefully.
pub(super) fn unheard(context: &HealthContext, _: &mut Ages) -> Findings {
    let finding = |member: &MemberInfo| {
        let is_stopped = presence(context.state(), member.id) == Some(Presence::Stopped);
        let (severity, what) = match member.standing {
            Standing::Voter => (Severity::Critical, "voter"),
            Standing::Learner if !is_stopped => (Severity::Warning, "learner"),
            _ => return None,
        };
        let message =
            format!("{what} {} at {} is unreachable from the leader", member.id, member.peer);
        Some((member.id.to_string(), Finding::new(severity, message)))
    };
    let silent = context.members().iter().filter(|it| context.unheard().contains(&it.id));
    silent.filter_map(finding).collect()
}

/// Warns if the cluster tolerates fewer failures than it should.
pub(super) fn fault_tolerance(context: &HealthContext, _: &mut Ages) -> Findings {
    let members = context.members().iter().filter(|member| takes_part(member)).map(|member| {
        let runs = !context.unheard().contains(&member.id);
        (member.id.get(), member.standing == Standing::Voter, runs)
    });
    let warning = Redundancy::of(members).warning();
    let finding = |message| ("cluster".to_owned(), Finding::new(Severity::Warning, message));
    warning.map(finding).into_iter().collect()
}
