//! How the shards of a set are named, and how a resize relates them.
//!
//! A key's shard is its hash modulo the count. Multiplying a count of n therefore splits shard i into i, i + n, and so on.

use crate::base::name::Name;

/// The most shards of a set. One copy must be able to own them all within the default `session_records_max`.
pub const SHARDS_MAX: u32 = 4_096;
/// The label of a copy that follows resizes. The shards of a resized set require it, so no other copy is granted one.
pub const RESIZABLE_LABEL: (&str, &str) = ("quorate.resizable", "1");

const PROCESS_PREFIX: &str = "shard-";

/// Returns the id of a shard's process. It is padded, so that shard N is partition N.
#[must_use]
pub fn process_id(number: u32) -> Name {
    Name::new(&format!("{PROCESS_PREFIX}{number:04}")).expect("the text is a valid name")
}

/// Returns the shard that a process stands for.
#[must_use]
pub fn shard_number(process: &Name) -> Option<u32> {
    process.as_str().strip_prefix(PROCESS_PREFIX)?.parse().ok()
}

/// Returns unique names for a shard and its ancestors, newest first, given the counts that its set has had. Programs store
/// state under these. A shard of the first count is named by its number alone, as programs did before they could resize.
#[must_use]
pub fn lineage(number: u32, counts: &[u32]) -> Vec<String> {
    let within = |count: &u32| number.checked_rem(*count).unwrap_or(number);
    let later = counts.iter().skip(1).rev().map(|count| format!("{}-of-{count}", within(count)));
    later.chain([counts.first().map_or(number, within).to_string()]).collect()
}

#[test]
fn a_lineage_ends_in_the_name_from_before_any_resize() {
    assert_eq!(lineage(3, &[]), ["3"]);
    assert_eq!(lineage(3, &[4]), ["3"]);
    assert_eq!(lineage(29, &[4, 8, 32]), ["29-of-32", "5-of-8", "1"]);
}
