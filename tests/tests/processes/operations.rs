//! The procedures of the runbooks, typed word for word, each in a cluster of its own whose data directories are mount points.

use anyhow::Result;
use quorate_tests::story;

/// Defines a test for each procedure of a page, and the test `$complete`, which checks that none is left out.
macro_rules! procedures {
    ($document:literal, $complete:ident; $($test:ident: $heading:literal,)+) => {
        $(
            #[test]
            #[ignore = "slow"]
            fn $test() -> Result<()> {
                story::follow_on_mount_points($document, $heading, quorate_skip::platform)
            }
        )+

        #[test]
        #[ignore = "slow"]
        fn $complete() -> Result<()> {
            assert_eq!(story::headings($document)?, [$($heading),+]);
            Ok(())
        }
    };
}

procedures! {
    "docs/operations/runbooks.md", every_runbook_has_a_test;
    coordinators_restart_one_at_a_time: "Rolling restart",
    a_coordinator_rejoins_after_losing_its_disk: "A coordinator lost its disk",
    a_machine_is_replaced: "Replace a machine",
    members_change_their_addresses: "Change addresses",
    a_cluster_is_recovered_after_quorum_loss: "Disaster recovery after quorum loss",
    a_backup_is_restored: "Restore a backup",
}

procedures! {
    "docs/dataflow/runbooks.md", every_dataflow_runbook_has_a_test;
    a_cluster_grows_from_one_coordinator: "Grow from one coordinator",
    a_worker_is_drained: "Drain a worker",
    an_oversized_partition_is_split: "A partition is too large",
    broken_connections_are_diagnosed: "Connections are broken",
    a_full_pool_is_diagnosed: "A pool is full",
    unassigned_partitions_are_diagnosed: "Partitions are unassigned",
}
