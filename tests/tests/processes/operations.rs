//! The procedures of docs/operations/runbooks.md, typed word for word, each in a cluster of its own whose data directories are mount points.

use anyhow::Result;
use quorate_tests::story;

const DOCUMENT: &str = "docs/operations/runbooks.md";

macro_rules! procedures {
    ($($test:ident: $heading:literal,)+) => {
        $(
            #[test]
            fn $test() -> Result<()> {
                story::follow_on_mount_points(DOCUMENT, $heading, quorate_skip::platform)
            }
        )+

        #[test]
        fn every_procedure_is_tried() -> Result<()> {
            assert_eq!(story::headings(DOCUMENT)?, [$($heading),+]);
            Ok(())
        }
    };
}

procedures! {
    a_cluster_grows: "Grow from one coordinator",
    coordinators_restart: "Rolling restart",
    a_lost_disk: "A coordinator lost its disk",
    another_machine: "Replace a machine",
    other_addresses: "Change addresses",
    a_lost_majority: "Disaster recovery after quorum loss",
    a_restore: "Restore a backup",
    a_worker_drains: "Drain a worker",
    a_partition_is_split: "A partition is too large",
    connections: "Connections are broken",
    a_pool: "A pool is full",
    no_place: "Partitions are unassigned",
}
