//! `QuotaService`: quotas of the store and of key prefixes.

use std::time::Duration;

use quorate_control::coordinator::Coordinator;
use quorate_core::internal::{limit_prefix, report_backup, store_capacity};
use quorate_platform::log;
use quorate_proto::v1::{self, quota_service_server::QuotaService};
use tokio::time::Instant;
use tonic::{Request, Response, Status, async_trait};

use crate::service::{
    call::{
        read::Reader,
        write::{Sender, Writer},
    },
    streams::lists,
};

const RECORD_MAX: Duration = Duration::from_secs(3);

/// Implements `QuotaService`.
#[derive(Clone)]
pub(crate) struct Quotas {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
}

#[async_trait]
impl QuotaService for Quotas {
    async fn set(
        &self,
        request: Request<v1::SetQuotaRequest>,
    ) -> Result<Response<v1::SetQuotaResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let v1::SetQuotaRequest { prefix, bytes_max, context, .. } = request;
        let command = limit_prefix(&prefix, (bytes_max > 0).then_some(bytes_max));
        let sender = Sender::new(context, &command, caller)?;
        let (header, _) = self.writer.commit(command, &sender).await?;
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
        Ok(Response::new(v1::SetQuotaResponse { header: Some(header.into()) }))
    }

    async fn list(
        &self,
        request: Request<v1::ListQuotasRequest>,
    ) -> Result<Response<v1::ListQuotasResponse>, Status> {
        lists::whole(&self.reader, request.get_ref().read, request).await
    }
}

/// Records the time of a backup that was sent completely. It is stored with the quotas, so it takes
/// no revision.
pub(crate) async fn record_backup(coordinator: Coordinator, taken_ms: u64) {
    let command = report_backup(taken_ms);
    if let Err(error) = coordinator.propose(command, Instant::now() + RECORD_MAX).await {
        log::warn!(%error, "the backup is complete, but its time was not recorded");
    }
}
