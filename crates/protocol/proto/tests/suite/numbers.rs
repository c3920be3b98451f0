//! What is converted by its number or name has the same one on the wire.

use quorate_core::{
    ApplyOutcome, ConnectionState, Kind, LinkState, OwnerState, PartitionState, Severity,
    WorkerState, registry::plan::ProcessReason,
};
use quorate_proto::{Reason, v1};

/// `KIND_CONNECTION_STATUS` for `connection_status`.
fn on_the_wire(prefix: &str, name: &str) -> String {
    format!("{prefix}_{}", name.to_uppercase())
}

#[test]
fn kinds_have_their_numbers() {
    for kind in Kind::ALL {
        assert_eq!(v1::Kind::from(kind).as_str_name(), on_the_wire("KIND", kind.as_str()));
    }
    assert!(
        [Kind::Window, Kind::Reply]
            .iter()
            .all(|kind| v1::Kind::from(*kind) == v1::Kind::Unspecified)
    );
}

#[test]
fn states_have_their_numbers() {
    macro_rules! check {
        ($($name:ident as $wire:ident = $prefix:literal,)+) => {$(
            for one in $name::ALL {
                let wire = v1::$wire::try_from(one.number()).unwrap();
                assert_eq!(wire.as_str_name(), on_the_wire($prefix, one.as_str()));
            }
        )+};
    }
    check! {
        WorkerState as WorkerState = "WORKER_STATE",
        PartitionState as PartitionState = "PARTITION_STATE",
        OwnerState as OwnerState = "OWNER_STATE",
        LinkState as LinkState = "LINK_STATE",
        Severity as AlertSeverity = "ALERT_SEVERITY",
        ApplyOutcome as ApplyOutcome = "APPLY_OUTCOME",
        ProcessReason as ProcessReason = "PROCESS_REASON",
    }
    for state in ConnectionState::ALL {
        let wire = v1::ConnectionState::from(state);
        assert_eq!(wire.as_str_name(), on_the_wire("CONNECTION_STATE", state.as_str()));
    }
}

#[test]
fn reasons_of_rejections_have_their_names() {
    for reason in (1..).map_while(quorate_core::Reason::from_number) {
        assert_eq!(Reason::from(reason).as_str(), reason.as_str());
    }
}
