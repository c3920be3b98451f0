//! `EvictionService`: lets administrators end other clients' sessions.

use quorate_core::{Command, Reply, internal::Eviction};
use quorate_proto::{
    convert::{self, write::required_session},
    v1::{self, eviction_service_server::EvictionService},
};
use tonic::{Request, Response, Status, async_trait};

use crate::service::call::{
    caller::Caller,
    write::{Sender, Writer, wrong_reply},
};

/// Implements `EvictionService`.
pub(crate) struct Evictions {
    pub(crate) writer: Writer,
}

#[async_trait]
impl EvictionService for Evictions {
    async fn session(
        &self,
        request: Request<v1::EvictSessionRequest>,
    ) -> Result<Response<v1::EvictResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let id = required_session(request.session, "session")?;
        self.evict(Eviction::Session(id), request.context, caller).await
    }

    async fn worker(
        &self,
        request: Request<v1::EvictWorkerRequest>,
    ) -> Result<Response<v1::EvictResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        self.evict(Eviction::Worker(name), request.context, caller).await
    }
}

impl Evictions {
    async fn evict(
        &self,
        eviction: Eviction,
        context: Option<v1::WriteContext>,
        caller: Caller,
    ) -> Result<Response<v1::EvictResponse>, Status> {
        let command = Command::Evict(eviction);
        let sender = Sender::new(context, &command, caller)?;
        let (header, reply) = self.writer.commit(command, &sender).await?;
        let Reply::Evict { id, ttl_ms, .. } = reply else { return Err(wrong_reply(&reply)) };
        Ok(Response::new(v1::EvictResponse {
            header: Some(header.into()),
            session: Some(id.into()),
            ttl_ms,
        }))
    }
}
