//! `QuotaService`: quotas of the store and of key prefixes.

use std::{iter, time::Duration};

use quorate_control::coordinator::Coordinator;
use quorate_core::{
    Area, MemberId, Need, Right,
    internal::{QuotaId, QuotaUsage, prefix_quotas, set_quota, store_capacity, store_quota},
};
use quorate_proto::v1::{self, quota_service_server::QuotaService};
use quorate_replica::{log, outcome::Unanswered};
use tokio::time::Instant;
use tonic::{Request, Response, Status, async_trait};

use super::{
    read::Reader,
    write::{Sender, Writer},
};

const RECORD_MAX: Duration = Duration::from_secs(3);

/// Implements `QuotaService`.
#[derive(Clone)]
pub(super) struct Quotas {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
}

#[async_trait]
impl QuotaService for Quotas {
    async fn set(
        &self,
        request: Request<v1::SetQuotaRequest>,
    ) -> Result<Response<v1::SetQuotaResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let v1::SetQuotaRequest { prefix, bytes_max, context, .. } = request;
        let id = if prefix.is_empty() { QuotaId::Store } else { QuotaId::Prefix(prefix.clone()) };
        let command = set_quota(id, (bytes_max > 0).then_some(bytes_max));
        let sender = Sender::new(context, &command, caller)?;
        let (header, _) = self.writer.commit(command, &sender).await?;
        // The change has no revision, so the history does not show it.
        let (label, reason) = (&*sender.origin.label, &*sender.origin.reason);
        log::info!(prefix, bytes_max, label, reason, "a quota was set");
        let capacity = store_capacity(&self.writer.coordinator().view().state);
        if let Some((capacity, source)) = capacity.filter(|(it, _)| *it < bytes_max) {
            log::warn!(
                prefix,
                bytes_max,
                capacity,
                source,
                "the quota exceeds what the members can hold"
            );
        }
        let mut response = v1::SetQuotaResponse::default();
        response.header = Some(header.into());
        Ok(Response::new(response))
    }

    async fn list(
        &self,
        request: Request<v1::ListQuotasRequest>,
    ) -> Result<Response<v1::ListQuotasResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let needs = [Need::of_area(Right::Read, Area::Settings)];
        let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
        let capacity = store_capacity(&view.state).unwrap_or_default();
        let all = iter::once(store_quota(&view.state)).chain(prefix_quotas(&view.state));
        let mut response = v1::ListQuotasResponse::default();
        response.header = Some(header.into());
        response.quotas = all.map(|usage| message(usage, &capacity)).collect();
        Ok(Response::new(response))
    }
}

/// Records the time of a backup that was sent completely. It is stored with the quotas, so it takes
/// no revision.
pub(super) async fn record_backup(coordinator: Coordinator, taken_ms: u64) {
    let command = set_quota(QuotaId::Backup, Some(taken_ms));
    match coordinator.propose(command, Instant::now() + RECORD_MAX).await {
        Ok(_) | Err(Unanswered::LevelTooLow { .. }) => {}
        Err(error) => {
            log::warn!(%error, "the backup is complete, but its time was not recorded")
        }
    }
}

fn message(usage: QuotaUsage, capacity: &(u64, String)) -> v1::Quota {
    let mut quota = v1::Quota::default();
    quota.prefix = usage.prefix;
    quota.used_bytes = usage.used_bytes;
    quota.bytes_max = usage.bytes_max.unwrap_or(0);
    quota.derived_from_member = usage.derived_from.map_or(0, MemberId::get);
    (quota.capacity_bytes, quota.capacity_source) = capacity.clone();
    quota
}
