//! Invariants of connections:
//!
//! - a connection's policy is fully resolved, within its bounds, and consistent with its network's
//!   spec;
//! - a connection has a status exactly if both its partitions have owners (including owners that
//!   are releasing), and the status names their epochs and sessions;
//! - a status's time is not in the future, only a broken connection has a retry time, and the
//!   error's length is bounded;
//! - the index of connections by partition matches the records.

use std::collections::BTreeMap;

use crate::{
    base::{
        id::{Epoch, SessionId},
        key::{ConnectionId, PartitionId},
    },
    connections::{
        adjacency::Adjacency,
        connection::{CONNECTION_ERROR_BYTES_MAX, Connection, ConnectionState, ConnectionStatus},
    },
    store::{
        invariant::Report,
        record::{Network, NetworkSpec, Partition},
        state::State,
    },
};

/// The epoch and the owner's session of each partition that has one.
type Grants = BTreeMap<PartitionId, (Epoch, SessionId)>;

pub(crate) fn check(state: &State, report: &mut Report) {
    let mut grants = Grants::new();
    let specs: BTreeMap<_, _> =
        state.all::<Network>().map(|(name, network)| (name, &network.spec)).collect();
    for (id, partition) in state.all::<Partition>() {
        let session = partition.owner.as_ref().map(|owner| owner.session);
        grants.extend(session.and_then(|session| Some((id, (partition.epoch?, session)))));
    }
    let connections: BTreeMap<_, _> = state.all::<Connection>().collect();
    let mut statuses: BTreeMap<_, _> = state.all::<ConnectionStatus>().collect();
    for (id, connection) in &connections {
        check_policy(id, connection, specs.get(&id.network).copied(), report);
        let expected = ends(id, &grants);
        let found = statuses.remove(id);
        let named = found
            .map(|it| (it.from, it.to))
            .map(|(from, to)| ((from.epoch, from.session), (to.epoch, to.session)));
        report.require(
            named == expected,
            id,
            format_args!("has the status of its ends: {named:?} instead of {expected:?}"),
        );
        if let Some(status) = found {
            check_status(state, id, status, report);
        }
    }
    for id in statuses.keys() {
        report.require(false, id, format_args!("a status without a connection"));
    }
    let mut adjacency = Adjacency::default();
    connections.keys().for_each(|id| adjacency.insert(id));
    let same = adjacency == state.adjacency;
    report.require(same, &"connections", format_args!("the index is recomputed"));
}

/// Returns the ends that a connection's status must name, or `None` if it must have no status.
fn ends(id: &ConnectionId, grants: &Grants) -> Option<((Epoch, SessionId), (Epoch, SessionId))> {
    let [from, to] = id.ends().map(|end| grants.get(&end).copied());
    Some((from?, to?))
}

fn check_policy(
    id: &ConnectionId,
    connection: &Connection,
    spec: Option<&NetworkSpec>,
    report: &mut Report,
) {
    let policy = &connection.policy;
    let complete = policy.fields().iter().all(|(_, value)| *value > 0);
    let valid = policy.validate();
    report.require(
        complete && valid.is_ok(),
        id,
        format_args!("its rules are complete and valid: {valid:?}"),
    );
    let Some(spec) = spec else { return };
    let mut fields = spec.connection.fields().into_iter().zip(policy.fields());
    let kept = fields.all(|((name, given), (_, value))| {
        given == 0 || given == value || (name == "backoff_ms_max" && value >= given)
    });
    report.require(kept, id, format_args!("its rules are those of its network"));
}

fn check_status(state: &State, id: &ConnectionId, status: &ConnectionStatus, report: &mut Report) {
    let past = status.since_ms <= state.time_ms();
    report.require(past, id, format_args!("is so since {} ms, in the past", status.since_ms));
    let retried = status.retry_at_ms > 0;
    let broken = status.state == ConnectionState::Broken;
    report.require(retried <= broken, id, format_args!("only what is broken is retried"));
    let bounded = status.error.len() <= CONNECTION_ERROR_BYTES_MAX;
    report.require(bounded, id, format_args!("its error is bounded"));
}
