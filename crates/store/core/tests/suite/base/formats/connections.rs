//! Connections, as they are stored.

use quorate_core::{
    ConnectionAction, ConnectionEnd, ConnectionId, ConnectionObservation, ConnectionPolicy,
    ConnectionReport, ConnectionState, ConnectionStatus, ConnectionStep, Epoch, Revision,
    fixtures::name,
};

use super::{epoch, session};

pub(super) fn policy() -> ConnectionPolicy {
    ConnectionPolicy {
        attempts_max: 5,
        backoff_factor_percent: 200,
        backoff_ms: 500,
        backoff_ms_max: 60_000,
        bytes_in_flight_max: 1 << 23,
        connect_timeout_ms: 10_000,
        messages_in_flight_max: 1_000,
        request_timeout_ms: 30_000,
    }
}

pub(super) fn status(state: ConnectionState) -> ConnectionStatus {
    let end = ConnectionEnd { epoch: epoch(), session: session() };
    ConnectionStatus {
        from: end,
        to: ConnectionEnd { epoch: Epoch { revision: Revision(13), ..end.epoch }, ..end },
        state,
        attempts: 3,
        since_ms: 1_700_000_000_000,
        retry_at_ms: 1_700_000_004_000,
        error: "reset".into(),
    }
}

pub(super) fn connection_id() -> ConnectionId {
    ConnectionId { network: name("net"), from: 0, to: 1 }
}

pub(super) fn report(seen: ConnectionObservation) -> ConnectionReport {
    ConnectionReport { id: connection_id(), from_epoch: epoch(), to_epoch: epoch(), seen }
}

pub(super) fn due(due: ConnectionAction) -> ConnectionStep {
    ConnectionStep { id: connection_id(), modified: Revision(300), due }
}
