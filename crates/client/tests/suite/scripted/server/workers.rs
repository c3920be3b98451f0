//! What is answered about workers.

use quorate_proto::v1::{self, worker_service_server as worker};
use tonic::{Request, Response, Status, async_trait};

use super::{Asked, Script};

#[async_trait]
impl worker::WorkerService for Script {
    async fn register(
        &self,
        request: Request<v1::RegisterWorkerRequest>,
    ) -> Result<Response<v1::RegisterWorkerResponse>, Status> {
        let asked = Asked::Register(request.get_ref().clone());
        let header = Some(self.answer(asked, &request).await?);
        Ok(Response::new(v1::RegisterWorkerResponse { header }))
    }

    async fn report(
        &self,
        request: Request<v1::ReportLoadsRequest>,
    ) -> Result<Response<v1::ReportLoadsResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::ReportLoadsResponse { header, taken: 0 }))
    }

    async fn drain(
        &self,
        request: Request<v1::DrainWorkerRequest>,
    ) -> Result<Response<v1::DrainWorkerResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::DrainWorkerResponse { header, ..Default::default() }))
    }

    async fn leave(
        &self,
        request: Request<v1::LeaveWorkerRequest>,
    ) -> Result<Response<v1::LeaveWorkerResponse>, Status> {
        let asked = Asked::Leave(request.get_ref().clone());
        let header = Some(self.answer(asked, &request).await?);
        Ok(Response::new(v1::LeaveWorkerResponse { header }))
    }

    async fn list(
        &self,
        request: Request<v1::ListWorkersRequest>,
    ) -> Result<Response<v1::ListWorkersResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::ListWorkersResponse { header, workers: vec![] }))
    }

    async fn what_if_lost(
        &self,
        request: Request<v1::WhatIfLostRequest>,
    ) -> Result<Response<v1::WhatIfLostResponse>, Status> {
        let header = Some(self.answer(Asked::Other, &request).await?);
        Ok(Response::new(v1::WhatIfLostResponse { header, ..Default::default() }))
    }
}
