//! Conversions of autoscaling decisions.

use quorate_core::registry::plan::ProcessScaling;

use super::fields::fields;
use crate::v1;

fields!(
    ProcessScaling = v1::ProcessScaling { partition, process, parallelism, wanted, why, lacking }
);
