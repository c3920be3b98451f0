//! Decoding of values that are incomplete, invalid or large.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{Command, Name, Resources, Revision, base::codec, fixtures::name};

use super::commands;

#[test]
fn what_is_not_a_whole_value_is_refused() {
    let bytes = codec::encode(&commands());
    let refused = |bytes: &[u8], why: &str| {
        let error = codec::decode::<Vec<Command>>(bytes).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    };
    refused(&[], "empty");
    for version in [1, 2, 3, 4] {
        let why = format!("format version {version}, this build reads version 5");
        refused(&[version, 0], &why);
    }
    refused(&[bytes.as_slice(), &[0]].concat(), "trailing bytes");
    for len in 1..bytes.len() {
        refused(&bytes[..len], "corrupt");
    }
}

#[test]
fn claimed_lengths_are_not_allocated() {
    // 253 announces a number of eight bytes: a length of nearly 2^63.
    let huge = [&[codec::FORMAT, 253][..], &[0xff; 7], &[0x7f]].concat();
    assert!(codec::decode::<Bytes>(&huge).is_err());
    assert!(codec::decode::<String>(&huge).is_err());
    assert!(codec::decode::<Name>(&huge).is_err());
    assert!(codec::decode::<Vec<Command>>(&huge).is_err());
    assert!(codec::decode::<Vec<u8>>(&huge).is_err());
    let padded = [&huge[..], &vec![0; 100_000]].concat();
    assert!(codec::decode::<Bytes>(&padded).is_err());
}

#[test]
fn large_values_are_read_back() {
    for len in [60_000, 70_000, 16 << 20, (16 << 20) + 100] {
        let value = Bytes::from(vec![7_u8; len]);
        assert_eq!(codec::decode::<Bytes>(&codec::encode(&value)).unwrap(), value);
    }
    // Numbers that take one byte and count for eight.
    for len in [60_000_usize, 3_000_000] {
        let value = vec![Revision(1); len];
        assert_eq!(codec::decode::<Vec<Revision>>(&codec::encode(&value)).unwrap(), value);
    }
}

#[test]
fn what_breaks_a_types_rules_is_refused_or_repaired() {
    let bad = codec::encode(&"not a name");
    assert!(codec::decode::<Name>(&bad).is_err());
    assert_eq!(codec::decode::<String>(&bad).unwrap(), "not a name");
    let zero = BTreeMap::from([(name("cpu_millis"), 0_u64)]);
    assert_eq!(codec::decode::<Resources>(&codec::encode(&zero)).unwrap(), Resources::default());
}
