//! Conversions of the throughput measurements of processes.

use std::sync::Arc;

use quorate_core::{EdgeThroughput, PartitionId, ProcessThroughput, Throughput};

use super::{ConvertError, each, fields::fields, nested, write::partition_id};
use crate::v1;

fields!(Throughput = v1::Throughput { processes });

fields!(
    ProcessThroughput = v1::ProcessThroughput {
        process,
        instances,
        interval_ms,
        busy_us,
        handled,
        arrived,
        waiting,
        sent,
    }
);

fields!(
    EdgeThroughput = v1::EdgeThroughput { to, messages, bytes, unfinished, oldest_ms, is_full }
);

/// Encodes a partition's throughput report.
#[must_use]
pub fn report(id: &PartitionId, throughput: &Throughput) -> v1::PartitionThroughput {
    v1::PartitionThroughput { partition: id.to_string(), throughput: Some(throughput.into()) }
}

/// Decodes the throughput reports of partitions.
///
/// # Errors
/// [`ConvertError`] if a field is missing or invalid.
pub fn reports(
    messages: Vec<v1::PartitionThroughput>,
) -> Result<Vec<(PartitionId, Arc<Throughput>)>, ConvertError> {
    each(messages, "throughput", |message| {
        let id = partition_id(&message.partition, "partition")?;
        Ok((id, Arc::new(nested(message.throughput, "throughput")?)))
    })
}
