//! `quorate choose`: tells the running members of rival clusters which one continues.
//!
//! Members store the choice and pass it on, so it also reaches those that are down now. No data changes, and a
//! later choice undoes it.

use std::collections::BTreeSet;

use futures::future::join_all;
use quorate_core::ClusterId;
use quorate_proto::v1::{ClusterChoice, CompareRequest};

use super::source::{Prober, Refusal};
use crate::consensus::membership::rivals::{Report, Side, by_cluster, is_quorum, latest_choice};

/// A choice that the chosen cluster has stored.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Chosen {
    /// The clusters that wait.
    pub rejected: Vec<ClusterId>,
    /// The members that were not told.
    pub warnings: Vec<String>,
}

/// What to assume of a cluster to which the chosen one has yielded, if none of its members responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SilentRival {
    /// It may be partitioned, and still accept writes.
    MayServe,
    /// The operator knows that it is stopped.
    IsStopped,
}

/// Lets `cluster` serve, and its rivals wait.
///
/// # Errors
/// Refuses if that cluster has no rival or could not serve.
pub async fn choose(
    prober: &Prober,
    cluster: ClusterId,
    silent: SilentRival,
) -> Result<Chosen, Refusal> {
    let mut warnings = Vec::new();
    let mut reports = prober.probe(&[], &mut warnings).await;
    let choice = plan(cluster, reports.clone(), silent).map_err(|mut refusal| {
        refusal.reason.extend(warnings.iter().map(|warning| format!("; {warning}")));
        refusal
    })?;
    let rejected: Vec<_> = choice.rejected_cluster_ids.iter().copied().map(ClusterId).collect();

    let request = CompareRequest { choice: Some(choice), ..Default::default() };
    reports.retain(|it| it.cluster() == cluster || rejected.contains(&it.cluster()));
    let sending = reports.iter().map(|it| prober.ask(&it.address, request.clone()));

    let mut is_stored = false;
    for (member, response) in reports.iter().zip(join_all(sending).await) {
        match response {
            Ok(Some(it)) if it.choice() == request.choice.as_ref() => {
                is_stored |= it.cluster() == cluster;
            }
            _ => warnings.push(format!("the member at {} did not confirm it", member.address)),
        }
    }
    if !is_stored {
        let reason = format!("no member of cluster {cluster} has confirmed the choice");
        return Err(Refusal { reason, remedy: "check their logs, and run this command again" });
    }
    Ok(Chosen { rejected, warnings })
}

fn plan(
    cluster: ClusterId,
    mut reports: Vec<Report>,
    silent: SilentRival,
) -> Result<ClusterChoice, Refusal> {
    let mut others = by_cluster(reports.clone());
    let Some(members) = others.remove(&cluster) else {
        let mut reason = format!("no member of cluster {cluster} responds");
        reason.extend(others.iter().map(|(id, it)| format!("; {id} runs at {}", it[0].address)));
        return Err(Refusal { reason, remedy: "check the id, or name a member with --peer" });
    };
    if !is_quorum(&members) {
        return Err(Refusal {
            reason: format!("cluster {cluster} has no running quorum"),
            remedy: "start its other voters, or stop a member and run `quorate recover --force --config FILE` on it",
        });
    }

    let chosen = Side::of(&members);
    chosen.retain_related(&mut reports);
    let rivals = || reports.iter().filter(|it| it.cluster() != cluster);
    let unreached = chosen.yields_to.iter().find(|id| !others.contains_key(id));
    if let Some(rival) = unreached.filter(|_| silent == SilentRival::MayServe) {
        return Err(Refusal {
            reason: format!("no member of cluster {rival} responds, so it may still accept writes"),
            remedy: "name one of its members with --peer, or stop them all and add --rival-stopped",
        });
    }

    let mut choice = latest_choice(&reports).cloned().unwrap_or_default();
    let mut rejected = BTreeSet::from_iter(choice.rejected_cluster_ids.iter().copied());
    rejected.extend(Some(choice.chosen_cluster_id).filter(|id| *id != 0));
    rejected.extend(rivals().map(Report::cluster).chain(chosen.yields_to).map(|id| id.get()));
    rejected.remove(&cluster.get());
    if rejected.is_empty() {
        return Err(Refusal {
            reason: format!("no rival of cluster {cluster} responds"),
            remedy: "if one runs, name a member of it with --peer",
        });
    }

    choice.sequence = choice.sequence.saturating_add(1);
    choice.chosen_cluster_id = cluster.get();
    choice.rejected_cluster_ids = rejected.into_iter().collect();
    Ok(choice)
}
