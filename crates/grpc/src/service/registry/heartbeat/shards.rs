//! What a state says about a heartbeat worker: what it owns, and which of its reports are news. Pure.

use quorate_core::{
    Epoch, Key, OwnerState, Partition, PartitionId, PartitionState, RecordValue as _, Revision,
    SessionId, State, digest,
    internal::{
        owned_by, replicas,
        shard_set::{initial_count, lineage},
        status::{self, Report, is_release_known},
    },
};
use quorate_proto::v1;

use super::{
    cursor::Cursor,
    request::{Event, Heartbeat, ShardReport},
};

/// The most reasons for skipped reports in one response.
const SKIPPED_MAX: usize = 10;

/// The shards of a worker at one revision.
#[derive(Debug, Default)]
pub(super) struct Owned {
    pub(super) shards: Vec<v1::OwnedShard>,
    /// Changes whenever the worker has something to do.
    pub(super) digest: u64,
    /// Partitions into which an operator has merged several shards, with the revisions of their records. They are not listed,
    /// since a report could not release one shard without the others.
    merged: Vec<(PartitionId, Epoch, Revision)>,
}

impl Owned {
    /// Returns reports that give back the merged partitions, once the worker has seen a response without them.
    pub(super) fn give_back_merged(&self, cursor: &Cursor) -> Vec<(PartitionId, Report)> {
        let error = "it has several shards, which a heartbeat worker cannot serve; `quorate partition split ID` undoes a merge";
        let seen = self.merged.iter().filter(|(.., modified)| *modified <= cursor.revision);
        seen.map(|(id, epoch, _)| (id.clone(), Report::Failed(*epoch, error.to_owned()))).collect()
    }
}

/// A request's reports, sorted by whether they can have an effect.
#[derive(Debug, Default)]
pub(super) struct Reports {
    pub(super) news: Vec<(PartitionId, Report)>,
    /// Why the first of the others were skipped.
    pub(super) skipped: Vec<String>,
}

/// Returns whether the worker's name is held by this session.
pub(super) fn is_registered(state: &State, request: &Heartbeat, session: SessionId) -> bool {
    state.worker(&request.worker).is_some_and(|worker| worker.session == Some(session))
}

/// Returns the shards that the worker owns in this session.
pub(super) fn owned(state: &State, request: &Heartbeat, session: SessionId) -> Owned {
    let mut owned = Owned::default();
    if !is_registered(state, request, session) {
        return owned;
    }

    for (key, record, partition) in owned_by(state, &request.worker) {
        if partition.processes.len() > 1 {
            let merged = key.as_partition().zip(partition.epoch);
            owned.merged.extend(merged.map(|(id, epoch)| (id, epoch, record.modified)));
            continue;
        }
        let Some(mut shard) = describe(state, request, key, partition) else { continue };
        // A release counts only for the latest request, so a worker must learn of each new one.
        let asked_at = shard.release.then_some(record.modified);
        shard.release_id = asked_at.map_or(0, release_id);
        owned.digest = digest(&(owned.digest, shard.shard, shard.token, shard.loading, asked_at));
        owned.shards.push(shard);
    }
    owned.shards.sort_by_key(|shard| shard.shard);
    owned
}

/// Identifies a request to release by the revision of the partition's record, which changes when the request does.
fn release_id(asked_at: Revision) -> i64 {
    i64::try_from(asked_at.get()).unwrap_or(i64::MAX)
}

/// Returns `None` for a partition that is no shard of the worker's set.
fn describe(
    state: &State,
    request: &Heartbeat,
    key: &Key,
    partition: &Partition,
) -> Option<v1::OwnedShard> {
    let mut shard = v1::OwnedShard {
        partition: key.text().into_owned(),
        shard: key.as_partition()?.index(),
        token: partition.epoch?.token(),
        release: partition.state != PartitionState::Assigned,
        shard_count: initial_count(&request.set, &partition.requires)?,
        ..Default::default()
    };

    if request.reports_serving {
        shard.loading = is_loading(state, &key.as_partition()?);
    }
    if request.options.is_resizable {
        let record = replicas::of_partition(state, &key.as_partition()?);
        let counts = record.map_or(&[][..], |record| &record.shard_counts);
        shard.shard_count = counts.last().copied().unwrap_or(shard.shard_count);
        shard.lineage = lineage(shard.shard, counts);
    }
    Some(shard)
}

/// Sorts out the reports that would change nothing, so that repeating them writes nothing to the log. Apply checks the others
/// again. `state` must be at least as new as the cursor.
pub(super) fn reports(state: &State, request: &Heartbeat, cursor: &Cursor) -> Reports {
    let mut reports = Reports::default();
    for (at, report) in request.reports.iter().enumerate() {
        match news(state, report, cursor) {
            Ok(Some(news)) => reports.news.push((report.partition.clone(), news)),
            Ok(None) => {}
            Err(why) if reports.skipped.len() < SKIPPED_MAX => {
                reports.skipped.push(format!("reports[{at}]: {} {why}", report.partition));
            }
            Err(_) => {}
        }
    }
    reports
}

/// Returns the report to apply, or `None` if the state already says so. Fails with the reason why it is skipped.
fn news(state: &State, report: &ShardReport, cursor: &Cursor) -> Result<Option<Report>, String> {
    let Some((partition, modified)) = owned_partition(state, &report.partition, cursor.session)
    else {
        return Err("is not owned by this worker".to_owned());
    };
    let epoch = partition.epoch.unwrap_or_default();
    if epoch.token() != report.token {
        return Err(format!("has the token {}, not {}", epoch.token(), report.token));
    }

    // The worker may have resumed its work since, and may still repeat its answer to the earlier request.
    let answers_request = matches!(report.event, Event::Released | Event::SaveFailed(_));
    if answers_request
        && partition.state != PartitionState::Assigned
        && let Some(id) = report.release_id.filter(|id| *id != release_id(modified))
    {
        return Err(format!("has the release_id {}, not {id}", release_id(modified)));
    }

    Ok(match &report.event {
        Event::Released if is_release_known(partition, modified, cursor.revision) => {
            Some(Report::Released(epoch, cursor.revision))
        }
        Event::Released | Event::SaveFailed(_) if partition.state == PartitionState::Assigned => {
            return Err("is not to be released; to give it back, report it as failed".to_owned());
        }
        Event::Released => {
            return Err("has changed since the last response; report it again".to_owned());
        }
        Event::Serving => is_loading(state, &report.partition).then_some(Report::Serving(epoch)),
        Event::Failed(error) => Some(Report::Failed(epoch, error.clone())),
        Event::SaveFailed(error) => Some(Report::SaveFailed(epoch, error.clone())),
    })
}

/// Returns a partition that the session owns, and the revision of its record.
fn owned_partition<'a>(
    state: &'a State,
    id: &PartitionId,
    session: SessionId,
) -> Option<(&'a Partition, Revision)> {
    let record = state.get(&Key::partition(id))?;
    let partition = Partition::of(&record.value)?;
    (partition.owner.as_ref()?.session == session).then_some((partition, record.modified))
}

fn is_loading(state: &State, id: &PartitionId) -> bool {
    status::of_partition(state, id).is_some_and(|status| status.state == OwnerState::Loading)
}
