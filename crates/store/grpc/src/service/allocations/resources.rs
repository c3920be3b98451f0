//! `ResourceService`: resource pools and their allocations.

use quorate_core::{Command, Pool, Reply, RequestAllocation};
use quorate_proto::{
    ConvertError,
    convert::{
        self,
        pool::{allocation_id, required_holder},
        record::resources,
    },
    v1::{self, resource_service_server::ResourceService},
};
use tonic::{Request, Response, Status, async_trait};

use crate::service::{
    call::{
        read::Reader,
        write::{Sender, Writer, wrong_reply},
    },
    streams::lists,
};

/// Implements `ResourceService`.
pub(crate) struct Pools {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
    /// Maximum response size in bytes.
    pub(crate) response_bytes_max: usize,
}

#[async_trait]
impl ResourceService for Pools {
    async fn list_grants(
        &self,
        request: Request<v1::ListGrantsRequest>,
    ) -> Result<Response<v1::ListGrantsResponse>, Status> {
        lists::views::grants(&self.reader, request).await
    }

    async fn put_pool(
        &self,
        request: Request<v1::PutPoolRequest>,
    ) -> Result<Response<v1::PutPoolResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let pool = request.pool.ok_or_else(|| ConvertError::new("pool", "required"))?;
        let pool = Pool::try_from(pool).map_err(|error| error.within("pool"))?;
        let sender = Sender::new(request.context, &(&name, &pool), caller)?;
        let (header, _) = self.writer.commit(Command::PutPool { name, pool }, &sender).await?;
        Ok(Response::new(v1::PutPoolResponse { header: Some(header.into()) }))
    }

    async fn delete_pool(
        &self,
        request: Request<v1::DeletePoolRequest>,
    ) -> Result<Response<v1::DeletePoolResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let sender = Sender::new(request.context, &name, caller)?;
        let (header, _) = self.writer.commit(Command::DeletePool { name }, &sender).await?;
        Ok(Response::new(v1::DeletePoolResponse { header: Some(header.into()) }))
    }

    async fn list_pools(
        &self,
        request: Request<v1::ListPoolsRequest>,
    ) -> Result<Response<v1::ListPoolsResponse>, Status> {
        lists::whole(&self.reader, request.get_ref().read, request).await
    }

    async fn request(
        &self,
        request: Request<v1::RequestAllocationRequest>,
    ) -> Result<Response<v1::RequestAllocationResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let asked = RequestAllocation {
            pool: convert::name(&request.pool, "pool")?,
            tenant: convert::name(&request.tenant, "tenant")?,
            amount: resources(request.amount, "amount")?,
            priority: request.priority,
            holder: required_holder(request.holder, "holder")?,
            epoch: request.epoch.map(Into::into),
        };
        let sender = Sender::new(request.context, &asked, caller)?;
        match self.writer.commit(Command::RequestAllocation(asked), &sender).await? {
            (header, Reply::RequestAllocation { id }) => {
                let (header, allocation) = (Some(header.into()), id.to_string());
                Ok(Response::new(v1::RequestAllocationResponse { header, allocation }))
            }
            (_, reply) => Err(wrong_reply(&reply)),
        }
    }

    async fn release(
        &self,
        request: Request<v1::ReleaseAllocationRequest>,
    ) -> Result<Response<v1::ReleaseAllocationResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let id = allocation_id(&request.allocation, "allocation")?;
        let epoch = request.epoch.map(Into::into);
        let sender = Sender::new(request.context, &(&id, epoch), caller)?;
        let command = Command::ReleaseAllocation { id, epoch };
        let (header, _) = self.writer.commit(command, &sender).await?;
        Ok(Response::new(v1::ReleaseAllocationResponse { header: Some(header.into()) }))
    }

    async fn list_allocations(
        &self,
        request: Request<v1::ListAllocationsRequest>,
    ) -> Result<Response<v1::ListAllocationsResponse>, Status> {
        lists::allocations(&self.reader, request, self.response_bytes_max).await
    }
}
