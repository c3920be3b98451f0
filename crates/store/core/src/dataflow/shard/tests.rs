//! Names, keys and specs of shards.

use super::*;
use crate::{
    Settings,
    fixtures::{chain, name},
};

#[test]
fn a_name_is_a_shard_only_in_its_canonical_form() {
    let shard = Shard { index: 10, count: 64 };
    let longest = name(&"n".repeat(ID_BYTES_MAX));
    assert_eq!(shard.name(&name("count")).as_str(), "count--shard-10-of-64");
    assert_eq!(Shard::of(&shard.name(&longest)), shard);
    assert_eq!(logical_name(&shard.name(&longest)), longest);
    for suffix in ["0-of-1", "2-of-2", "01-of-2", "1-of-65", "1-of-", "1"] {
        let plain = name(&format!("a--shard-{suffix}"));
        assert_eq!((Shard::of(&plain), logical_id(&plain)), (Shard::WHOLE, plain.as_str()));
    }
}

/// From Python: `zlib.crc32(key) % 4096 % count`.
#[test]
fn the_shard_of_a_key_never_changes() {
    let index = |key: &str, count| Shard::of_key(key.as_bytes(), count).index;
    assert_eq!([64, 5, 1].map(|count| index("123456789", count)), [38, 2, 0]);
    assert_eq!(index("", 7), 0);
}

#[test]
fn sharding_a_spec_can_be_undone() {
    let mut logical = chain("n", 3).spec;
    logical.connections[0].rate = 1_000;
    let counts = [(name("p0"), 3), (name("p1"), 12)].into();
    let stored = sharded_spec(&logical, &counts);
    assert_eq!(stored.validate(&Settings::default()), Ok(()));
    assert_eq!((stored.processes.len(), stored.connections.len()), (16, 48));
    assert_eq!(stored.policy.partitions, logical.policy.partitions + 13);
    assert_eq!((shard_counts(&stored), logical_spec(&stored)), (counts, logical));
}
