//! Rows of partitions, with what their owners have reported.

use quorate_core::{OwnerState, Partition, PartitionId, PartitionStatus};
use quorate_json::values::PartitionRow;
use serde::Serialize;

use super::{
    Column::{self, Prose},
    Row,
};

/// Whether a partition is really served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Reported {
    /// `None` if the partition has no owner, and was not given back.
    status: Option<&'static str>,
    error: Option<String>,
}

impl Reported {
    /// An owned partition without a status record counts as served.
    pub(crate) fn new(is_owned: bool, record: Option<&PartitionStatus>) -> Self {
        let state = record.map_or(OwnerState::Serving, |it| it.state);
        Self {
            status: (is_owned || state == OwnerState::Failed).then(|| state.as_str()),
            error: record.map(|it| it.error.clone()).filter(|it| !it.is_empty()),
        }
    }

    /// Describes the status, unless the partition is plainly served or plainly unowned.
    pub(crate) fn remark(&self) -> Option<String> {
        match (self.status?, &self.error) {
            (status, Some(error)) if status == OwnerState::Failed.as_str() => {
                Some(format!("{status}: {error}"))
            }
            (status, Some(error)) => Some(format!("{status}, last error: {error}")),
            (status, None) => (status != OwnerState::Serving.as_str()).then(|| status.to_owned()),
        }
    }
}

/// A row of `partition list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct StatusRow {
    #[serde(flatten)]
    pub(crate) partition: PartitionRow,
    #[serde(flatten)]
    reported: Reported,
}

impl StatusRow {
    pub(crate) fn new(
        id: &PartitionId,
        partition: &Partition,
        status: Option<&PartitionStatus>,
    ) -> Self {
        let reported = Reported::new(partition.owner.is_some(), status);
        Self { partition: PartitionRow::new(id, partition), reported }
    }
}

impl Row for StatusRow {
    const COLUMNS: &'static [Column] = &{
        let mut all = [Prose("STATUS"); PartitionRow::COLUMNS.len() + 1];
        all.split_at_mut(PartitionRow::COLUMNS.len()).0.copy_from_slice(PartitionRow::COLUMNS);
        all
    };
    const SPARE: &'static [&'static str] = PartitionRow::SPARE;
    const ENDS_WITH_REMARK: bool = true;

    fn cells(&self) -> Vec<String> {
        let mut cells = self.partition.cells();
        cells.push(self.reported.remark().unwrap_or_default());
        cells
    }
}
