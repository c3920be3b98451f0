//! What a state says about a heartbeat worker: what it owns, and which of its reports and loads count. Pure.

use quorate_core::{
    Epoch, Key, LoadId, OwnerState, Partition, PartitionId, PartitionState, Record,
    RecordValue as _, Revision, SessionId, State, Worker, digest,
    internal::{
        needs::holding_of,
        owned_by, replicas,
        shard_set::{ShardSet, former::is_merged, initial_count},
        status::{self, Report, is_release_known},
    },
};
use quorate_proto::{convert::needs::unit_names, v1};

use super::{
    cursor::Cursor,
    request::{Event, Heartbeat, ShardReport},
};
use crate::service::registry::peers::SKIPPED_MAX;

/// The shards of a worker at one revision.
#[derive(Debug, Default)]
pub(super) struct Owned {
    pub(super) shards: Vec<v1::OwnedShard>,
    /// Changes whenever the worker has something to do.
    pub(super) digest: u64,
    /// Partitions that have other shards than their own since a merge, with the revisions of their records. They are not listed,
    /// since a report could not release one shard without the others.
    merged: Vec<(PartitionId, Epoch, Revision)>,
}

impl Owned {
    /// Returns reports that give back the merged partitions, once the worker has seen a response without them.
    pub(super) fn give_back_merged(&self, cursor: &Cursor) -> Vec<(PartitionId, Report)> {
        let error = "it has other shards than its own, since partitions were merged; the cluster repairs that once all coordinators and \
                     workers are upgraded";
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

/// A request's loads, sorted by whether the worker owns their shards.
#[derive(Debug, Default)]
pub(super) struct Loads {
    pub(super) records: Vec<(Key, Record)>,
    /// Why the first of the others were skipped.
    pub(super) skipped: Vec<String>,
}

/// Returns the worker's record, if this session holds its name.
pub(super) fn own_worker<'a>(
    state: &'a State,
    request: &Heartbeat,
    session: SessionId,
) -> Option<&'a Worker> {
    state
        .worker(&request.worker)
        .map(AsRef::as_ref)
        .filter(|worker: &&Worker| worker.session == Some(session))
}

/// Returns the set that the worker has registered for, as it was created. It may have been deleted since.
pub(super) fn served_set(
    state: &State,
    request: &Heartbeat,
    session: SessionId,
) -> Option<ShardSet> {
    let worker = own_worker(state, request, session)?;
    match initial_count(&request.set, &worker.labels) {
        Some(count) => ShardSet::new(request.set.as_str(), count).ok(),
        None => ShardSet::named(request.set.as_str()).ok(),
    }
}

/// Returns the shards that the worker owns in this session.
pub(super) fn owned(state: &State, request: &Heartbeat, session: SessionId) -> Owned {
    let mut owned = Owned::default();
    let Some(set) = served_set(state, request, session) else { return owned };

    let mut shards = Vec::new();
    for (key, record, partition) in owned_by(state, &request.worker) {
        let id = key.as_partition().filter(|id| id.network == set.name);
        let Some((id, epoch)) = id.zip(partition.epoch) else { continue };
        if is_merged(&id, &partition.processes) {
            owned.merged.push((id, epoch, record.modified));
            continue;
        }

        // A release counts only for the latest request, so a worker must learn of each new one.
        let asked_at = (partition.state != PartitionState::Assigned).then_some(record.modified);
        let shard = v1::OwnedShard {
            token: epoch.token(),
            release: asked_at.is_some(),
            release_id: asked_at.map_or(0, release_id),
            loading: request.reports_serving && is_loading(state, &id),
            units: holding_of(state, &id)
                .map(|holding| unit_names(&holding.units()))
                .unwrap_or_default(),
            ..identify(state, request, &set, &id)
        };
        owned.digest =
            digest(&(owned.digest, id.fingerprint(), shard.token, shard.loading, asked_at));
        shards.push((id, shard));
    }
    shards.sort_by(|(first, _), (second, _)| first.cmp(second));
    owned.shards = shards.into_iter().map(|(_, shard)| shard).collect();
    owned
}

/// Identifies a request to release by the revision of the partition's record, which changes when the request does.
fn release_id(asked_at: Revision) -> i64 {
    i64::try_from(asked_at.get()).unwrap_or(i64::MAX)
}

/// Returns the fields that say which work a shard is.
fn identify(
    state: &State,
    request: &Heartbeat,
    set: &ShardSet,
    id: &PartitionId,
) -> v1::OwnedShard {
    let mut shard = v1::OwnedShard { partition: id.to_string(), ..Default::default() };
    if set.is_named {
        shard.name = id.name().into_owned();
        shard.lineage = set.lineage(id, &[]);
        return shard;
    }

    shard.shard = id.index();
    shard.shard_count = set.initial_count;
    if request.options.is_resizable {
        let counts =
            replicas::of_partition(state, id).map_or(&[][..], |record| &record.shard_counts);
        shard.shard_count = counts.last().copied().unwrap_or(set.initial_count);
        shard.lineage = set.lineage(id, counts);
    }
    shard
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

/// Sorts out the loads of shards that the session does not own.
pub(super) fn loads(state: &State, request: &Heartbeat, session: SessionId) -> Loads {
    let mut loads = Loads::default();
    for (at, (id, load)) in request.loads.iter().enumerate() {
        if owned_partition(state, id, session).is_some() {
            loads.records.push((Key::load(&LoadId::Partition(id.clone())), Record::Load(*load)));
        } else if loads.skipped.len() < SKIPPED_MAX {
            loads.skipped.push(format!("loads[{at}]: {id} is not owned by this worker"));
        }
    }
    loads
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
