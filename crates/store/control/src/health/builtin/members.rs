//! Health checks for membership: unreachable members, fault tolerance, and rival or separate clusters.

use async_trait::async_trait;
use quorate_core::{
    Name, Settings, Severity,
    internal::{Presence, presence},
};
use quorate_replica::{
    members::{MemberInfo, Standing},
    other_members::takes_part,
    redundancy::Redundancy,
    store::Sighting,
};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthCheck, HealthContext, Pace};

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

/// Finds unrelated clusters of the same name that were met through seeds.
pub(super) struct SeparateCluster;

#[async_trait]
impl HealthCheck for SeparateCluster {
    fn name(&self) -> Name {
        Name::new("separate_cluster").expect("the text is a valid name")
    }

    fn pace(&self, settings: &Settings) -> Pace {
        Pace { failures: 1, ..Pace::of(settings) }
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let mut findings = Findings::new();
        for (cluster, address) in &context.separate {
            let message = format!(
                "the coordinator at {address} belongs to cluster {cluster}, which has the same \
                 name as this one, but other data. Clusters never merge, and nothing was \
                 discarded. To let it join this cluster, stop it, back up and empty its data \
                 directory, and start it with this cluster's seeds. If it is not meant to join, \
                 correct the seeds"
            );
            findings.insert(cluster.to_string(), Finding::new(Severity::Critical, message));
        }
        Ok(findings)
    }
}

/// Finds other clusters in this one's place, until a member of this one responds at their address.
pub(super) struct RivalCluster;

#[async_trait]
impl HealthCheck for RivalCluster {
    fn name(&self) -> Name {
        Name::new("rival_cluster").expect("the text is a valid name")
    }

    fn pace(&self, settings: &Settings) -> Pace {
        Pace { failures: 1, ..Pace::of(settings) }
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let is_ours = |address: &String| {
            let mut there = context.members().iter().filter(|it| it.peer == *address);
            there.any(|it| takes_part(it) && !context.unheard().contains(&it.id))
        };
        let finding = |it: &Sighting| {
            (it.cluster.to_string(), Finding::new(Severity::Critical, it.message.clone()))
        };
        Ok(context.rivals.iter().filter(|it| !is_ours(&it.address)).map(finding).collect())
    }
}
