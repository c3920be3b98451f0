//! Conversions of the effects of splits and merges.

use quorate_core::registry::plan::{PartitionChange, Reshaping};

use super::fields::fields;
use crate::v1;

fields!(
    Reshaping = v1::Reshaping {
        network,
        partitions_before,
        partitions_after,
        cut_rate_before,
        cut_rate_after,
        changes,
    }
);

fields!(PartitionChange = v1::PartitionChange {
    id as partition,
    owner,
    starts,
    stops,
    processes,
    load_ppm_before,
    load_ppm_after,
});
