//! Queries the status of coordinators. Each gets one attempt, since being unreachable is a result
//! too.

use std::time::Duration;

use futures::future::join_all;
use quorate_client::{
    Backoff, Client, ClientConfig, Consistency, Endpoint, Error, Member, MemberContact,
    MemberStatus, Response,
    access::{quotas::Quota, security::Security},
    cluster::{roster, vitals::vitals},
    internal::{fault_tolerance, replication_stall, token_uses},
};
use quorate_core::MemberId;
use quorate_proto::v1::{FaultTolerance, ListTokenUsesResponse, MemberRole, MemberVitals};

use crate::output::cluster::StatusRow;

/// A client that probes coordinators without retries.
#[derive(Debug)]
pub(crate) struct Probe(Client);

impl Probe {
    /// The retry backoff. It exceeds any call's timeout, which disables retries.
    const NEVER: Duration = Duration::from_secs(7 * 24 * 60 * 60);

    /// Creates a probe of the endpoints in `config`.
    ///
    /// # Errors
    /// Fails if the endpoints are invalid.
    pub(crate) fn new(config: ClientConfig, security: Security) -> Result<Self, Error> {
        let backoff = Backoff { min: Self::NEVER, max: Self::NEVER };
        Client::secured(ClientConfig { backoff, ..config }, security).map(Self)
    }

    /// Probes all endpoints concurrently. Returns one row per endpoint, in their order.
    pub(crate) async fn probe_all(&self, timeout: Duration) -> Vec<StatusRow> {
        let asked = self.0.endpoints().iter().map(|endpoint| async move {
            let quotas = self.0.list_quotas().via(endpoint).local().timeout(timeout).into_future();
            let stall = replication_stall(&self.0, endpoint).timeout(timeout).into_future();
            match tokio::join!(self.status(endpoint, timeout), quotas, stall) {
                (Ok(answer), quotas, stall) => {
                    let store = quotas.ok().and_then(|all| all.value.into_iter().next());
                    let stall = stall.ok().and_then(|it| it.value);
                    StatusRow { stall, ..row(endpoint, answer, store.as_ref()) }
                }
                (Err(error), ..) => StatusRow::unreachable(endpoint.as_str(), error.to_string()),
            }
        });
        join_all(asked).await
    }

    /// Fetches the status of the coordinator at `endpoint`.
    async fn status(
        &self,
        endpoint: &Endpoint,
        timeout: Duration,
    ) -> Result<Response<MemberStatus>, Error> {
        self.0.status(endpoint).timeout(timeout).await
    }

    /// Returns the leader's last contact with each other member, or `None` if it does not respond.
    /// The leader must be the first endpoint.
    pub(crate) async fn contacts(&self, timeout: Duration) -> Option<Vec<MemberContact>> {
        let status = self.status(self.0.endpoints().first()?, timeout).await;
        Some(status.ok()?.value.contacts)
    }

    /// Returns the members that the coordinator at `endpoint` knows of. Needs no quorum.
    pub(crate) async fn members(&self, endpoint: &str, timeout: Duration) -> Option<Vec<Member>> {
        let call = self.0.members().via(self.find(endpoint)?).consistency(Consistency::Local);
        Some(call.timeout(timeout).await.ok()?.value.members)
    }

    /// Returns the members that the coordinator at `endpoint` knows to have stopped gracefully.
    pub(crate) async fn stopped(&self, endpoint: &str, timeout: Duration) -> Option<Vec<MemberId>> {
        let call = roster::stopped(&self.0).via(self.find(endpoint)?).local();
        Some(call.timeout(timeout).await.ok()?.value)
    }

    /// Returns the leader's count of the members that run, as the coordinator at `endpoint` passes it on.
    pub(crate) async fn tolerance(
        &self,
        endpoint: &str,
        timeout: Duration,
    ) -> Option<FaultTolerance> {
        fault_tolerance(&self.0, self.find(endpoint)?).timeout(timeout).await.ok()?.value
    }

    /// Fills in the rows of unreachable members that the coordinator at an endpoint can reach.
    pub(crate) async fn probe_via(
        &self,
        endpoint: &str,
        rows: &mut [StatusRow],
        timeout: Duration,
    ) {
        let is_missing = |row: &&mut StatusRow| row.member_id.is_some() && !row.runs();
        let missing: Vec<_> = rows.iter_mut().filter(is_missing).collect();
        let Some(endpoint) = self.find(endpoint).filter(|_| !missing.is_empty()) else { return };
        let reported = vitals(&self.0, endpoint).timeout(timeout).await;
        for row in missing {
            let is_it = |it: &&MemberVitals| Some(it.member_id) == row.member_id && it.answers;
            let found = match &reported {
                Ok(all) => all.value.iter().find(is_it).ok_or(format!("no response to {endpoint}")),
                Err(error) => Err(error.to_string()),
            };
            match found {
                Ok(vitals) => fill(row, vitals),
                Err(error) => _ = row.error.get_or_insert(error),
            }
        }
    }

    /// Asks all endpoints when tokens were last used there.
    pub(crate) async fn token_uses(
        &self,
        timeout: Duration,
    ) -> Vec<(&Endpoint, Result<ListTokenUsesResponse, Error>)> {
        let ask = |at| async move {
            (at, token_uses(&self.0, at).timeout(timeout).await.map(|it| it.value))
        };
        join_all(self.0.endpoints().iter().map(ask)).await
    }

    fn find(&self, endpoint: &str) -> Option<&Endpoint> {
        self.0.endpoints().iter().find(|known| known.as_str() == endpoint)
    }
}

fn fill(row: &mut StatusRow, vitals: &MemberVitals) {
    row.role = match vitals.role() {
        MemberRole::Leader => "leader",
        MemberRole::Follower => "follower",
        MemberRole::Learner => "learner",
        MemberRole::Candidate | MemberRole::Unspecified => "candidate",
    };
    (row.applied_index, row.revision) = (Some(vitals.applied_index), Some(vitals.revision));
}

fn row(endpoint: &Endpoint, answer: Response<MemberStatus>, store: Option<&Quota>) -> StatusRow {
    let Response { header, value: status } = answer;
    if !status.waits_for.is_empty() {
        return StatusRow {
            // With seeds, it has no id yet.
            member_id: Some(header.member_id.get()).filter(|id| *id != 0),
            endpoint: endpoint.to_string(),
            role: StatusRow::FORMING,
            version: Some(status.version),
            level_known: Some(status.level_known.get()),
            waits_for: Some(status.waits_for),
            ..StatusRow::default()
        };
    }
    StatusRow {
        member_id: Some(header.member_id.get()),
        endpoint: endpoint.to_string(),
        role: status.role.as_str(),
        term: Some(header.term.get()),
        leader_id: status.leader.map(|leader| leader.get()),
        applied_index: Some(status.applied_index.get()),
        last_log_term: status.last_log_term,
        last_log_index: Some(status.last_log_index.get()),
        revision: Some(header.revision.get()),
        cluster_id: Some(header.cluster_id.to_string()),
        records: Some(status.records),
        store_used_bytes: store.map(|quota| quota.used_bytes),
        store_quota_bytes: store.and_then(|quota| quota.bytes_max),
        state_hash: Some(status.state_hash.to_string()),
        version: Some(status.version),
        level: Some(status.level.get()),
        level_known: Some(status.level_known.get()),
        failures_tolerated: None,
        waits_for: None,
        stall: None,
        error: None,
    }
}
