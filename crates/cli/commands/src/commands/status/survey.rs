//! Discovers and probes all coordinators of a cluster, starting from the known endpoints.
//!
//! ```text
//! endpoints --status--> the most up-to-date one --members--> the remaining members --status--> rows
//! ```
//!
//! Members that this machine cannot reach are shown as that coordinator reports them. No quorum is
//! needed, so an unavailable cluster can still be inspected.

use quorate_client::{ClientConfig, Error, Member, MemberState};
use quorate_core::MemberId;
use quorate_node::internal::Redundancy;

use crate::{
    commands::Context,
    output::{cluster::StatusRow, note},
    probe::Probe,
};

/// The status of all coordinators of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// One row for each member and each endpoint, sorted by member id.
    pub(crate) rows: Vec<StatusRow>,
    /// The members. Empty if no coordinator could list them.
    pub(crate) members: Vec<Member>,
    /// The members that were stopped gracefully.
    pub(crate) stopped: Vec<MemberId>,
    /// The fault tolerance. `None` if no leader can commit.
    pub(crate) redundancy: Option<Redundancy>,
}

impl Survey {
    /// Probes the command's endpoints, and the other members that they know of.
    ///
    /// # Errors
    /// Fails if the endpoints are invalid.
    pub(crate) async fn of(context: &Context) -> Result<Self, Error> {
        let (config, timeout) = (context.client_config(), context.global.timeout());
        let security = &context.security;
        let probe = Probe::new(config.clone(), security.clone())?;
        let mut rows = probe.probe_all(timeout).await;
        let source = most_up_to_date(&rows).unwrap_or_default().to_owned();
        let members = probe.members(&source, timeout).await.unwrap_or_default();
        let (portless, others): (Vec<_>, Vec<_>) = assign_member_ids(&mut rows, &members)
            .into_iter()
            .partition(|(_, address)| address.is_empty());
        let role = StatusRow::UNREACHABLE;
        let row = |(id, _)| StatusRow { member_id: Some(id), role, ..StatusRow::default() };
        rows.extend(portless.into_iter().map(row));
        if !others.is_empty() {
            let endpoints = others.iter().map(|(_, address)| address.as_str());
            let endpoints = endpoints.map(str::to_owned).collect();
            let config = ClientConfig { endpoints, ..config };
            let asked = Probe::new(config, security.clone());
            if let Ok(probe) = asked {
                for ((id, _), row) in others.iter().zip(probe.probe_all(timeout).await) {
                    // Another coordinator may have taken the address.
                    let is_it = row.error.is_some() || row.member_id == Some(*id);
                    let other = || match row.member_id {
                        Some(other) => format!("coordinator {other} responds there"),
                        None => "a coordinator that has not joined responds there".to_owned(),
                    };
                    let row =
                        if is_it { row } else { StatusRow::unreachable(&row.endpoint, other()) };
                    rows.push(StatusRow { member_id: Some(*id), ..row });
                }
            }
        }
        rows.sort_by_key(|row| (row.member_id.is_none(), row.member_id));
        let ((), stopped, tolerance) = tokio::join!(
            probe.probe_via(&source, &mut rows, timeout),
            probe.stopped(&source, timeout),
            probe.tolerance(&source, timeout)
        );
        let stopped = stopped.unwrap_or_default();
        let mut survey = Self { rows, members, stopped, redundancy: None };
        survey.redundancy =
            tolerance.as_ref().map(Redundancy::from).or_else(|| survey.estimate_redundancy());
        let tolerated = survey.redundancy.as_ref().map(Redundancy::failures_tolerated);
        survey.rows.iter_mut().for_each(|row| row.failures_tolerated = tolerated);
        Ok(survey)
    }

    /// Returns whether a member responds, to this command or to another coordinator.
    pub(crate) fn runs(&self, id: MemberId) -> bool {
        self.rows_of(id).any(|row| row.runs() && row.waits_for.is_none())
    }

    /// Returns whether a member is running and does not report being without a leader.
    pub(crate) fn serves(&self, id: MemberId) -> bool {
        self.runs(id) && self.rows_of(id).all(|row| row.term.is_none() || row.leader_id.is_some())
    }

    /// Returns each follower whose replication or forwarding has stalled, with the cause.
    pub(crate) fn stalled_followers(&self) -> impl Iterator<Item = (u64, &str)> {
        let followers = self.rows.iter().filter(|row| row.role != "leader");
        followers.filter_map(|row| row.member_id.zip(row.stall.as_deref()))
    }

    fn rows_of(&self, id: MemberId) -> impl Iterator<Item = &StatusRow> {
        self.rows.iter().filter(move |row| row.member_id == Some(id.get()))
    }

    /// Computes the fault tolerance from the rows, for when the leader's own count cannot be read.
    fn estimate_redundancy(&self) -> Option<Redundancy> {
        let leader = self.leader().filter(|it| it.stall.is_none() && !self.members.is_empty())?;
        let supports_leader = |row: &StatusRow| {
            // A member that another one has reported names no cluster.
            let clusters = row.cluster_id.as_ref().zip(leader.cluster_id.as_ref());
            row.stall.is_none() && clusters.is_none_or(|(own, leaders)| own == leaders)
        };
        let members = self.members.iter().filter(|it| it.state != MemberState::Joining);
        let replicates = |id| self.serves(id) && self.rows_of(id).all(supports_leader);
        Some(Redundancy::of(members.map(|it| (it.id.get(), it.voter, replicates(it.id)))))
    }

    /// Prints how many failures the cluster tolerates, unless the output is JSON.
    pub(crate) fn note_tolerance(&self, context: &Context) {
        if let Some(redundancy) = self.redundancy.as_ref().filter(|_| !context.output.is_json()) {
            let warning = redundancy.warning().map(|text| format!("warning: {text}"));
            note(&warning.unwrap_or_else(|| redundancy.summary()));
        }
    }

    /// Returns the leader's row. It has a quorum, since a coordinator without one does not report
    /// itself as leader.
    pub(crate) fn leader(&self) -> Option<&StatusRow> {
        let leaders = self.rows.iter().filter(|row| row.role == "leader");
        leaders.max_by_key(|row| row.term)
    }
}

/// Returns the endpoint of the coordinator with the highest applied index.
fn most_up_to_date(rows: &[StatusRow]) -> Option<&str> {
    let answering = rows.iter().filter(|row| row.cluster_id.is_some());
    answering.max_by_key(|row| (row.applied_index, row.term)).map(|row| row.endpoint.as_str())
}

/// Fills in the member ids of unreachable endpoints. Returns the ids and addresses of the members
/// that have no row yet.
fn assign_member_ids(rows: &mut [StatusRow], members: &[Member]) -> Vec<(u64, String)> {
    let mut others = Vec::new();
    for member in members.iter().filter(|member| member.state != MemberState::Removed) {
        let (id, address) = (member.id.get(), &member.client_address);
        if rows.iter().any(|row| row.member_id == Some(id)) {
            continue;
        }
        let is_silent = |row: &&mut StatusRow| row.member_id.is_none() && row.error.is_some();
        match rows.iter_mut().filter(is_silent).find(|row| row.endpoint == *address) {
            Some(row) => row.member_id = Some(id),
            None => others.push((id, address.clone())),
        }
    }
    others
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64) -> Member {
        Member {
            id: MemberId(id),
            client_address: format!("host{id}:7101"),
            peer_address: String::new(),
            voter: true,
            state: MemberState::Voter,
        }
    }

    fn answers(id: u64, applied_index: u64) -> StatusRow {
        StatusRow {
            member_id: Some(id),
            endpoint: format!("localhost:{id}"),
            role: "follower",
            applied_index: Some(applied_index),
            cluster_id: Some("1".into()),
            ..StatusRow::default()
        }
    }

    #[test]
    fn members_without_a_row_are_asked_and_those_that_are_silent_are_named() {
        let silent = |endpoint| StatusRow::unreachable(endpoint, "refused".into());
        let mut rows = [answers(1, 5), silent("host2:7101"), silent("replaced:7101")];
        let others = assign_member_ids(&mut rows, &[1, 2, 4].map(member));
        assert_eq!(others, [(4, "host4:7101".to_owned())]);
        assert_eq!(rows.map(|row| row.member_id), [Some(1), Some(2), None]);
    }

    #[test]
    fn whoever_is_furthest_knows_the_members() {
        let lost = StatusRow::unreachable("host:1", "refused".into());
        assert_eq!(
            most_up_to_date(&[lost.clone(), answers(1, 5), answers(2, 9)]),
            Some("localhost:2")
        );
        assert_eq!(most_up_to_date(&[lost]), None);
    }
}
