//! All coordinators of a cluster, from those that one knows.
//!
//! ```text
//! endpoints --status--> the one that is furthest --members--> members that are not among the endpoints --status--> rows
//! ```
//!
//! What a coordinator knows without a majority is enough, so a cluster that does not work can be looked at.

use std::time::Duration;

use quorate_client::{ClientConfig, Error, Member, MemberState, security::Security};

use crate::{output::cluster::StatusRow, probe::Probe};

/// How the coordinators are.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// A row for each member and for each endpoint, by member.
    pub(crate) rows: Vec<StatusRow>,
    /// The members; none when nobody could tell.
    pub(crate) members: Vec<Member>,
}

impl Survey {
    /// Asks the endpoints of a configuration, and the members that they know of.
    ///
    /// # Errors
    /// When the endpoints make no sense.
    pub(crate) async fn take(
        config: &ClientConfig,
        security: &Security,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let probe = Probe::new(config.clone(), security.clone())?;
        let mut rows = probe.ask_all(timeout).await;
        let source = furthest(&rows).unwrap_or_default().to_owned();
        let members = probe.members(&source, timeout).await.unwrap_or_default();
        let (portless, others): (Vec<_>, Vec<_>) =
            name(&mut rows, &members).into_iter().partition(|(_, address)| address.is_empty());
        let portless: Vec<u64> = portless.into_iter().map(|(id, _)| id).collect();
        rows.extend(probe.ask_through(&source, &portless, timeout).await);
        if !others.is_empty() {
            let endpoints = others.iter().map(|(_, address)| address.as_str());
            let endpoints = endpoints.map(str::to_owned).collect();
            let config = ClientConfig { endpoints, ..config.clone() };
            let asked = Probe::new(config, security.clone());
            if let Ok(probe) = asked {
                for ((id, _), row) in others.iter().zip(probe.ask_all(timeout).await) {
                    // Another coordinator may have taken the address.
                    let is_it = row.error.is_some() || row.member_id == Some(*id);
                    let other = || match row.member_id {
                        Some(other) => format!("member {other} responds there"),
                        None => "a coordinator that is not a member responds there".to_owned(),
                    };
                    let row =
                        if is_it { row } else { StatusRow::unreachable(&row.endpoint, other()) };
                    rows.push(StatusRow { member_id: Some(*id), ..row });
                }
            }
        }
        rows.sort_by_key(|row| (row.member_id.is_none(), row.member_id));
        Ok(Self { rows, members })
    }

    /// The leader. It has a majority: without one, a coordinator does not say that it leads.
    pub(crate) fn leader(&self) -> Option<&StatusRow> {
        let leaders = self.rows.iter().filter(|row| row.role == "leader");
        leaders.max_by_key(|row| row.term)
    }
}

/// The endpoint of the coordinator that has applied the most.
fn furthest(rows: &[StatusRow]) -> Option<&str> {
    let answering = rows.iter().filter(|row| row.cluster_id.is_some());
    answering.max_by_key(|row| (row.applied_index, row.term)).map(|row| row.endpoint.as_str())
}

/// Says in the rows which member does not answer at an endpoint. Gives the members that have no row yet,
/// with their addresses.
fn name(rows: &mut [StatusRow], members: &[Member]) -> Vec<(u64, String)> {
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
    use quorate_core::MemberId;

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
        let others = name(&mut rows, &[1, 2, 4].map(member));
        assert_eq!(others, [(4, "host4:7101".to_owned())]);
        assert_eq!(rows.map(|row| row.member_id), [Some(1), Some(2), None]);
    }

    #[test]
    fn whoever_is_furthest_knows_the_members() {
        let lost = StatusRow::unreachable("host:1", "refused".into());
        assert_eq!(furthest(&[lost.clone(), answers(1, 5), answers(2, 9)]), Some("localhost:2"));
        assert_eq!(furthest(&[lost]), None);
    }
}
