//! A heartbeat's request, validated. Pure.

use quorate_core::{
    Key, KeyRange, Kind, Load, Name, Need, PartitionId, PeerReport, Right, digest,
    internal::{
        shard_set::{WorkerOptions, worker_name},
        status::error_text,
    },
};
use quorate_proto::{
    ConvertError, ErrorDetails,
    convert::{
        self,
        needs::{read_amounts, read_units},
        write::partition_id,
    },
    v1::{self, ShardReportType},
};
use tonic::Status;

use super::cursor::Cursor;
use crate::service::registry::peers::{self, parse_list};

const TTL_MS_DEFAULT: u64 = 10_000;
/// Enough for a report and a load for each shard that a worker may own by default.
const REPORTS_MAX: usize = 10_000;
/// The maximum length of a name, an address and a zone.
const TEXT_BYTES_MAX: usize = 255;

/// A worker's request.
#[derive(Debug)]
pub(super) struct Heartbeat {
    pub(super) set: Name,
    /// The name that the worker is registered under.
    pub(super) worker: Name,
    pub(super) address: String,
    pub(super) options: WorkerOptions,
    pub(super) ttl_ms: u64,
    pub(super) reports_serving: bool,
    /// The digest of the fields above, which must not change during a session. It omits the labels and resources.
    pub(super) digest: u64,
    pub(super) cursor: Option<Cursor>,
    pub(super) reports: Vec<ShardReport>,
    pub(super) loads: Vec<(PartitionId, Load)>,
    pub(super) peers: Vec<PeerReport>,
    pub(super) is_leaving: bool,
}

/// What a worker says about one shard.
#[derive(Debug)]
pub(super) struct ShardReport {
    pub(super) partition: PartitionId,
    pub(super) token: i64,
    /// The request to release that it answers, if it names one.
    pub(super) release_id: Option<i64>,
    pub(super) event: Event,
}

/// What has happened to a shard.
#[derive(Debug)]
pub(super) enum Event {
    Released,
    Serving,
    Failed(String),
    SaveFailed(String),
}

impl Heartbeat {
    /// Validates a request. An error names the field.
    pub(super) fn parse(request: v1::HeartbeatRequest) -> Result<Self, Status> {
        let set = convert::name(&request.set, "set")?;
        if request.name.is_empty() {
            return Err(ConvertError::new("name", "required").into());
        }
        check_text("name", &request.name)?;
        check_text("address", &request.address)?;
        check_text("zone", &request.zone)?;

        let address =
            if request.address.is_empty() { request.name.clone() } else { request.address };
        let ttl_ms = if request.ttl_ms == 0 { TTL_MS_DEFAULT } else { request.ttl_ms };
        let flags = [request.reports_serving, request.resizable];
        let digest = digest(&(
            &set,
            &request.name,
            &address,
            &request.zone,
            request.capacity,
            ttl_ms,
            flags,
        ));
        let resources = request.resources.unwrap_or_default();
        let options = WorkerOptions {
            identity: Some(request.name),
            capacity: Some(request.capacity).filter(|shards| *shards > 0),
            zone: Some(request.zone).filter(|zone| !zone.is_empty()),
            is_resizable: request.resizable,
            labels: request.labels,
            resources: read_amounts(resources.amounts, "resources")?.into_iter().collect(),
            units: read_units(resources.units, "resources")?,
        };
        options.validate().map_err(ErrorDetails::from)?;

        Ok(Self {
            worker: worker_name(&set, &address, &options).map_err(ErrorDetails::from)?,
            cursor: match request.cursor.as_str() {
                "" => None,
                text => Some(Cursor::parse(text, digest)?),
            },
            reports: parse_list("reports", &request.reports, REPORTS_MAX, |message| {
                report(&set, message)
            })?,
            loads: parse_list("loads", &request.loads, REPORTS_MAX, |message| load(&set, message))?,
            peers: peers::parse(&request.peers)?,
            set,
            address,
            options,
            ttl_ms,
            reports_serving: request.reports_serving,
            digest,
            is_leaving: request.leaving,
        })
    }

    /// Returns the permissions of a worker of the set.
    pub(super) fn needs(&self) -> [Need; 2] {
        [
            Need::new(Right::Write, KeyRange::in_network(Kind::Partition, &self.set)),
            Need::new(Right::Write, KeyRange::Single(Key::worker(&self.worker))),
        ]
    }
}

fn check_text(field: &str, text: &str) -> Result<(), ConvertError> {
    if text.len() > TEXT_BYTES_MAX || text.contains(char::is_control) {
        let rule = format!("at most {TEXT_BYTES_MAX} bytes, without control characters");
        return Err(ConvertError::new(field, rule));
    }
    Ok(())
}

fn own_partition(set: &Name, text: &str) -> Result<PartitionId, ConvertError> {
    partition_id(text, "partition").ok().filter(|id| id.network == *set).ok_or_else(|| {
        let rule = format!("must be that of a shard in the response, which begins with {set}/");
        ConvertError::new("partition", rule)
    })
}

fn load(set: &Name, message: &v1::ShardLoad) -> Result<(PartitionId, Load), ConvertError> {
    let partition = own_partition(set, &message.partition)?;
    let load = Load::from_number(message.load)
        .map_err(|rejection| ConvertError::new(rejection.field, rejection.rule))?;
    Ok((partition, load))
}

fn report(set: &Name, message: &v1::ShardReport) -> Result<ShardReport, ConvertError> {
    let partition = own_partition(set, &message.partition)?;
    if message.token <= 0 {
        return Err(ConvertError::new("token", "must be that of the shard in the response"));
    }

    // A worker that cannot get its report through would lose all its shards, so any text is accepted.
    let event = match message.r#type() {
        ShardReportType::Released => Event::Released,
        ShardReportType::Serving => Event::Serving,
        ShardReportType::Failed => Event::Failed(error_text(&message.error)),
        ShardReportType::SaveFailed => Event::SaveFailed(error_text(&message.error)),
        ShardReportType::Unspecified => return Err(ConvertError::new("type", "required")),
    };
    let release_id = Some(message.release_id).filter(|id| *id != 0);
    Ok(ShardReport { partition, token: message.token, release_id, event })
}
