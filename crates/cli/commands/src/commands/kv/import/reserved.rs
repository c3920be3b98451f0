//! Keeps an import away from the reserved keys of networks, locks and elections that are in use.
//!
//! Even a missing key must not be added to those: it could bring back old options, a pause or a fired timer.
//! The keys of a network that the cluster does not know are imported, so an export can still be moved whole.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_client::{Client, Error, Reason, entries};
use quorate_core::{
    Key, KeyRange,
    internal::{ELECTIONS, LOCKS, NETWORKS, network_of_key},
};

use super::formats::Put;
use crate::output::{
    note,
    text::{cell, count},
};

/// A note names at most this many prefixes.
const NAMED_MAX: usize = 10;

/// Returns the prefix of the network, lock or election that a key belongs to, if the key is reserved.
pub(super) fn owner_prefix(key: &Bytes) -> Option<Bytes> {
    let area =
        [NETWORKS, LOCKS, ELECTIONS].into_iter().find(|it| key.starts_with(it.as_bytes()))?;
    let name = key[area.len()..].split_inclusive(|byte| *byte == b'/').next().unwrap_or_default();
    Some(key.slice(..area.len() + name.len()))
}

/// Removes the reserved keys whose prefix is in use, says so, and returns their number.
pub(super) async fn skip_in_use(client: &Client, puts: &mut Vec<Put>) -> Result<u64, Error> {
    let mut counts = BTreeMap::<Bytes, u64>::new();
    for prefix in puts.iter().filter_map(|put| owner_prefix(&put.key)) {
        *counts.entry(prefix).or_default() += 1;
    }

    let mut skipped = BTreeMap::new();
    for (prefix, keys) in counts {
        match is_in_use(client, &prefix).await {
            Ok(false) => {}
            Err(error) if error.reason() != Some(Reason::PermissionDenied) => return Err(error),
            // What the account cannot see may be in use.
            Ok(true) | Err(_) => _ = skipped.insert(prefix, keys),
        }
    }
    puts.retain(|put| owner_prefix(&put.key).is_none_or(|it| !skipped.contains_key(&it)));

    for (prefix, keys) in skipped.iter().take(NAMED_MAX) {
        note(&format!("warning: skipping {} below {}", count(*keys, "reserved key"), cell(prefix)));
    }
    if skipped.len() > NAMED_MAX {
        note(&format!("warning: and those below {} more prefixes", skipped.len() - NAMED_MAX));
    }
    if !skipped.is_empty() {
        note(
            "hint: --overwrite-reserved writes them, which can roll back a network's options and state",
        );
    }
    Ok(skipped.values().sum())
}

async fn is_in_use(client: &Client, prefix: &Bytes) -> Result<bool, Error> {
    if client.count(entries(prefix.clone())).await?.value > 0 {
        return Ok(true);
    }
    let Some(network) = network_of_key(prefix) else { return Ok(false) };
    Ok(client.count(KeyRange::Single(Key::network(&network))).await?.value > 0)
}
