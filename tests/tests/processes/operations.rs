//! The procedures of docs/operations/runbooks.md, typed word for word, each in a cluster of its own whose data directories are mount points.

use anyhow::Result;
use quorate_tests::story;

const DOCUMENT: &str = "docs/operations/runbooks.md";

macro_rules! procedures {
    ($($test:ident: $heading:literal,)+) => {
        $(
            #[test]
            #[ignore = "slow"]
            fn $test() -> Result<()> {
                story::follow_on_mount_points(DOCUMENT, $heading, quorate_skip::platform)
            }
        )+

        #[test]
        #[ignore = "slow"]
        fn every_runbook_has_a_test() -> Result<()> {
            assert_eq!(story::headings(DOCUMENT)?, [$($heading),+]);
            Ok(())
        }
    };
}

procedures! {
    a_cluster_grows_from_one_coordinator: "Grow from one coordinator",
    coordinators_restart_one_at_a_time: "Rolling restart",
    a_coordinator_rejoins_after_losing_its_disk: "A coordinator lost its disk",
    a_machine_is_replaced: "Replace a machine",
    members_change_their_addresses: "Change addresses",
    a_cluster_is_recovered_after_quorum_loss: "Disaster recovery after quorum loss",
    a_backup_is_restored: "Restore a backup",
    a_worker_is_drained: "Drain a worker",
    an_oversized_partition_is_split: "A partition is too large",
    broken_connections_are_diagnosed: "Connections are broken",
    a_full_pool_is_diagnosed: "A pool is full",
    unassigned_partitions_are_diagnosed: "Partitions are unassigned",
}
