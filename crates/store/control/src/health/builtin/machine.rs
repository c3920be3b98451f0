//! Health checks for coordinators: stalled voters and the local disk.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use async_trait::async_trait;
use parking_lot::Mutex;
use quorate_core::{LogIndex, MemberId, Name, Severity};

use crate::health::check::{Finding, Findings, HealthCheck, HealthContext, Scope};
use quorate_platform::task;

/// A repair takes seconds, but the disk remains suspect, and an operator must get to see the alert.
const DISK_ERROR_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Finds voters that respond to the leader but acknowledge no new entries although they are behind.
/// Writes are then less replicated than they appear.
#[derive(Default)]
pub(super) struct StalledVoter {
    /// The commit index and each voter's acknowledged index at the previous run.
    before: Mutex<(LogIndex, BTreeMap<MemberId, LogIndex>)>,
}

#[async_trait]
impl HealthCheck for StalledVoter {
    fn name(&self) -> Name {
        Name::new("member_stands_still").expect("the text is a valid name")
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let Some(now) = context.progress.clone() else { return Ok(Findings::new()) };
        let (committed, before) = std::mem::replace(&mut *self.before.lock(), now.clone());
        let stalled = |(id, at): &(&MemberId, &LogIndex)| {
            before.get(id) == Some(at) && **at < committed && !context.unheard.contains(id)
        };
        let found = now.1.iter().filter(stalled).map(|(id, at)| {
            let message = format!(
                "voter {id} has acknowledged nothing after log entry {at}, but entry {} is \
                 committed: see its log, and the leader's",
                now.0
            );
            let behind = now.0.get().saturating_sub(at.get());
            (id.to_string(), Finding { value: behind, ..Finding::new(Severity::Critical, message) })
        });
        Ok(found.collect())
    }
}

/// Reports a recent failure to read the local checkpoint or log. Runs on every coordinator.
pub(super) struct DiskError;

#[async_trait]
impl HealthCheck for DiskError {
    fn name(&self) -> Name {
        Name::new("disk_error").expect("the text is a valid name")
    }

    fn scope(&self) -> Scope {
        Scope::Member
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let member = context.member();
        let recent = context.read_error.iter().filter(|it| it.at.elapsed() < DISK_ERROR_AGE_MAX);
        let found = recent.map(|error| {
            let message = format!(
                "member {member} could not read its data, and repairs it from memory; check its disk: {}",
                error.cause
            );
            let finding = Finding { value: error.count, ..Finding::new(Severity::Warning, message) };
            (member.to_string(), finding)
        });
        Ok(found.collect())
    }
}

/// Checks the free space of the local data directory. Runs on every coordinator.
pub(super) struct DiskSpace {
    pub(super) data_dir: PathBuf,
}

#[async_trait]
impl HealthCheck for DiskSpace {
    fn name(&self) -> Name {
        Name::new("disk_space").expect("the text is a valid name")
    }

    fn scope(&self) -> Scope {
        Scope::Member
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let data_dir = self.data_dir.clone();
        // A hung disk blocks only a blocking-pool thread and this check.
        let asked = task::spawn_blocking(move || quorate_platform::disk_space(&data_dir));
        let space = asked.await.map_err(|error| error.to_string())?;
        let free = space.map_err(|error| error.to_string())?.free_bytes;
        let found = low(free, context.state().settings().health_disk_free_bytes_min);
        Ok(found.map(|found| (context.member().to_string(), found)).into_iter().collect())
    }
}

/// Returns a finding if `free` is below `min`, which is critical below 25% of `min`.
pub(super) fn low(free: u64, min: u64) -> Option<Finding> {
    let severity = if free < min / 4 { Severity::Critical } else { Severity::Warning };
    let message = format!("the data directory has only {} MiB of free space", free >> 20);
    (free < min).then(|| Finding { value: free, ..Finding::new(severity, message) })
}
