//! Conversions of the throughput measurements of processes.

use std::sync::Arc;

use quorate_core::{EdgeThroughput, PartitionId, ProcessThroughput, Throughput};

use super::{ConvertError, Within, each, name, required, write::partition_id};
use crate::v1;

impl From<&Throughput> for v1::Throughput {
    fn from(throughput: &Throughput) -> Self {
        Self { processes: throughput.processes.iter().map(Into::into).collect() }
    }
}

impl From<&ProcessThroughput> for v1::ProcessThroughput {
    fn from(process: &ProcessThroughput) -> Self {
        let edge = |edge: &EdgeThroughput| v1::EdgeThroughput {
            to: edge.to.to_string(),
            messages: edge.messages,
            bytes: edge.bytes,
            unfinished: edge.unfinished,
            oldest_ms: edge.oldest_ms,
            is_full: edge.is_full,
        };
        Self {
            process: process.process.to_string(),
            instances: process.instances,
            interval_ms: process.interval_ms,
            busy_us: process.busy_us,
            handled: process.handled,
            arrived: process.arrived,
            waiting: process.waiting,
            sent: process.sent.iter().map(edge).collect(),
        }
    }
}

impl TryFrom<v1::Throughput> for Throughput {
    type Error = ConvertError;

    fn try_from(throughput: v1::Throughput) -> Result<Self, ConvertError> {
        Ok(Self { processes: each(throughput.processes, "processes", TryInto::try_into)? })
    }
}

impl TryFrom<v1::ProcessThroughput> for ProcessThroughput {
    type Error = ConvertError;

    fn try_from(process: v1::ProcessThroughput) -> Result<Self, ConvertError> {
        let edge = |edge: v1::EdgeThroughput| {
            Ok(EdgeThroughput {
                to: name(&edge.to, "to")?,
                messages: edge.messages,
                bytes: edge.bytes,
                unfinished: edge.unfinished,
                oldest_ms: edge.oldest_ms,
                is_full: edge.is_full,
            })
        };
        Ok(Self {
            process: name(&process.process, "process")?,
            instances: process.instances,
            interval_ms: process.interval_ms,
            busy_us: process.busy_us,
            handled: process.handled,
            arrived: process.arrived,
            waiting: process.waiting,
            sent: each(process.sent, "sent", edge)?,
        })
    }
}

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
        let throughput = required(message.throughput, "throughput")?;
        Ok((id, Arc::new(throughput.try_into().within("throughput")?)))
    })
}
