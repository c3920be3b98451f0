//! The estimates, compared with the generated types and with the largest valid requests.

use prost::Message as _;
use quorate_proto::v1;

use super::*;
use crate::metrics::Metrics;

const APPLY: &str = "/quorate.v1.DefinitionService/Apply";
const PIPELINE: &str = "/quorate.v1.StoreService/Pipeline";
const TRANSACTION: &str = "/quorate.v1.StoreService/Transaction";

/// The budgets of the smallest coordinator.
fn decoding() -> Decoding {
    Decoding::new(&Limits::default(), Some(512 << 20), &Metrics::new().shedding)
}

fn estimate_in_pieces(path: &str, message: &[u8], piece: usize) -> Result<usize, ScanError> {
    let mut scan = decoding().of(path).scan(&OWN_SCHEMA, path, message.len()).unwrap();
    for piece in message.chunks(piece) {
        scan.feed(piece)?;
    }
    Ok(scan.bytes())
}

fn estimate(path: &str, message: &[u8]) -> Result<usize, ScanError> {
    estimate_in_pieces(path, message, usize::MAX)
}

fn definition(processes: usize, connections: usize, json: &str) -> Vec<u8> {
    let process =
        v1::Process { id: "p99999".into(), component: "sum".into(), ..Default::default() };
    let edge = v1::ProcessEdge { from: "p99998".into(), to: "p99999".into(), rate: 300 };
    let spec = v1::NetworkSpec {
        processes: vec![process; processes],
        connections: vec![edge; connections],
        ..Default::default()
    };
    let options = Some(v1::NetworkOptions { json: json.into() });
    v1::ApplyDefinitionRequest { spec: Some(spec), options, ..Default::default() }.encode_to_vec()
}

#[test]
fn the_estimate_of_a_list_covers_its_generated_structs_with_their_spare_capacity() {
    let calls = v1::PipelineRequest { calls: vec![Default::default(); 1_025] };
    let success = vec![Default::default(); 1_025];
    let transaction = v1::TransactionRequest { success, ..Default::default() };
    for (path, message, item_bytes) in [
        (PIPELINE, calls.encode_to_vec(), size_of::<v1::PipelinedCall>()),
        (TRANSACTION, transaction.encode_to_vec(), size_of::<v1::Operation>()),
        (APPLY, definition(1_025, 0, ""), size_of::<v1::Process>()),
    ] {
        let allocated = 2_048 * item_bytes;
        let estimate = estimate(path, &message).unwrap();
        assert!((allocated * 9 / 10..allocated * 2).contains(&estimate), "{path}: {estimate}");
    }
}

#[test]
fn the_estimate_does_not_depend_on_how_the_message_is_cut() {
    let message = definition(3, 2, r#"{"processes": {"a\"[{": {"config": [1, 2]}}}"#);
    let whole = estimate(APPLY, &message).unwrap();
    for piece in 1..message.len() {
        assert_eq!(estimate_in_pieces(APPLY, &message, piece), Ok(whole));
    }
}

#[test]
fn the_smallest_coordinator_decodes_a_network_with_the_default_maximum_counts() {
    // A hundredth of them, since the estimate is linear.
    let estimate = estimate(APPLY, &definition(1_000, 5_000, "")).unwrap();
    assert!(100 * estimate <= decoding().networks.bytes_max, "{estimate}");
}

#[test]
fn options_count_as_a_tree_and_the_text_in_their_strings_does_not() {
    let objects = r#"{"":0},"#.repeat(200_000);
    let refused = estimate(APPLY, &definition(0, 0, &format!("[{objects}0]")));
    assert_eq!(refused, Err(ScanError::TooLarge { field: "options.json".into() }));

    let text = format!("{objects:?}");
    assert!(estimate(APPLY, &definition(0, 0, &text)).unwrap() < 3 * text.len());
}

#[test]
fn input_that_the_scan_cannot_follow_is_malformed() {
    let item_longer_than_its_message = [0x0a, 2, 0x1a, 2, 0, 0];
    let group = [0x7b, 0x7c];
    let varint_across_the_end = [0x0a, 2, 0x08, 0x80, 1];
    for message in [&item_longer_than_its_message[..], &group, &varint_across_the_end, &[0xff; 11]]
    {
        assert_eq!(estimate(PIPELINE, message), Err(ScanError::Malformed), "{message:?}");
    }
}

#[test]
fn heavy_requests_of_all_kinds_share_a_pool_and_shed_no_ordinary_call() {
    let decoding = decoding();
    let reserve = |bytes| decoding.calls.reserve(&Identity::default(), bytes);
    let largest = decoding.networks.reserve(&Identity::default(), 128 << 20).unwrap();
    assert_eq!(reserve(8 << 20).unwrap_err().code(), tonic::Code::ResourceExhausted);
    assert!(reserve(ORDINARY_BYTES_MAX).is_ok());
    drop(largest);
    assert!(reserve(8 << 20).is_ok());
}
