//! Resource pools: managing pools, and requesting and releasing allocations.

use std::sync::Arc;

use quorate_core::{
    Allocation, AllocationId, Epoch, Holder, Key, KeyRange, KeyedRecord, Kind, Name, Pool, Record,
    RequestAllocation, Resources, Versioned,
};
use quorate_proto::{
    ConvertError,
    convert::{
        name,
        pool::allocation_id,
        record::{keyed_record, keyed_records, resources},
    },
    v1,
};

use crate::{
    call::{
        Call, Carried, Operation, Read, Response, Write,
        pages::{self, Continued},
        rpc,
    },
    client::Client,
    error::Error,
};

impl Client {
    /// Creates or replaces a pool. Fails with reason `CAPACITY_EXCEEDED` if it lowers the capacity below
    /// what is granted. [`Client::pool`] has no such limit, and waits for grants.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_client::SessionOptions;
    /// use quorate_core::{Holder, Name, Pool, RequestAllocation, Tenant};
    ///
    /// let (pool, tenant) = (Name::new("batch")?, Name::new("reports")?);
    /// let shared = Pool {
    ///     capacity: [(Name::new("cpu_millis")?, 16_000)].into_iter().collect(),
    ///     tenants: [(tenant.clone(), Tenant::default())].into(),
    ///     ..Pool::default()
    /// };
    /// client.put_pool(&pool, shared).await?;
    /// let session = client.open_session(SessionOptions::default()).await?;
    /// let asked = RequestAllocation {
    ///     pool,
    ///     tenant,
    ///     amount: [(Name::new("cpu_millis")?, 2_000)].into_iter().collect(),
    ///     priority: 0,
    ///     holder: Holder::Session(session.id()),
    ///     epoch: None,
    /// };
    /// let id = client.request_allocation(asked).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn put_pool(&self, name: &Name, pool: Pool) -> Call<PutPool> {
        Call::new(self, PutPool { name: name.clone(), pool: Arc::new(pool) })
    }

    /// Deletes a pool. Fails with reason `PRECONDITION_FAILED` while the pool has allocations.
    pub fn delete_pool(&self, name: &Name) -> Call<DeletePool> {
        Call::new(self, DeletePool(name.clone()))
    }

    /// Lists all pools with their usage, sorted by name.
    pub fn list_pools(&self) -> Call<ListPools> {
        Call::new(self, ListPools)
    }

    /// Requests resources from a pool and returns the allocation's id. The allocation stays pending
    /// until it is granted; watch or list its record to find out when.
    pub fn request_allocation(&self, asked: RequestAllocation) -> Call<AllocationRequest> {
        Call::new(self, AllocationRequest(Arc::new(asked)))
    }

    /// Releases an allocation, or withdraws a pending one if `epoch` is `None`. Fails with reason
    /// `STALE_EPOCH` if `epoch` is not the allocation's current epoch.
    pub fn release_allocation(
        &self,
        id: &AllocationId,
        epoch: Option<Epoch>,
    ) -> Call<ReleaseAllocation> {
        Call::new(self, ReleaseAllocation { id: id.clone(), epoch })
    }

    /// Lists one page of the allocations of one pool, or of all pools, in key order. The page
    /// starts after `after`.
    pub fn list_allocations(
        &self,
        pool: Option<&Name>,
        after: Option<&AllocationId>,
    ) -> Call<ListAllocations> {
        Call::new(self, ListAllocations { pool: pool.cloned(), after: after.cloned() })
    }
}

/// Creates or replaces a pool.
#[derive(Debug, Clone)]
pub struct PutPool {
    name: Name,
    pool: Arc<Pool>,
}

impl Write for PutPool {}

impl Operation for PutPool {
    type Output = ();
    rpc!(
        Write,
        resource_service_client::ResourceServiceClient.put_pool(PutPoolRequest)
            -> PutPoolResponse
    );

    fn request(&self, carried: Carried) -> v1::PutPoolRequest {
        let (name, pool) = (self.name.to_string(), Some(self.pool.as_ref().into()));
        v1::PutPoolRequest { name, pool, context: carried.context }
    }

    fn read(&self, _answer: v1::PutPoolResponse) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// Deletes a pool.
#[derive(Debug, Clone)]
pub struct DeletePool(Name);

impl Write for DeletePool {}

impl Operation for DeletePool {
    type Output = ();
    rpc!(
        Write,
        resource_service_client::ResourceServiceClient.delete_pool(DeletePoolRequest)
            -> DeletePoolResponse
    );

    fn request(&self, carried: Carried) -> v1::DeletePoolRequest {
        v1::DeletePoolRequest { name: self.0.to_string(), context: carried.context }
    }

    fn read(&self, _answer: v1::DeletePoolResponse) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// Lists pools.
#[derive(Debug, Clone)]
pub struct ListPools;

/// A stored pool with its usage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundPool {
    /// The pool's name.
    pub name: Name,
    /// The stored record.
    pub pool: Versioned<Arc<Pool>>,
    /// The sum of all grants, including revoked ones.
    pub granted: Resources,
    /// The number of granted allocations.
    pub grants: u64,
    /// The number of pending allocations.
    pub waiting: u64,
    /// The usage of each tenant that has allocations, sorted by name.
    pub tenants: Vec<FoundTenant>,
}

/// A tenant's usage of a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundTenant {
    /// The tenant's name.
    pub name: Name,
    /// The sum of the tenant's grants.
    pub granted: Resources,
    /// The number of the tenant's allocations, including pending ones.
    pub allocations: u64,
}

impl Read for ListPools {}

impl Operation for ListPools {
    type Output = Vec<FoundPool>;
    rpc!(
        Read,
        in pages,
        resource_service_client::ResourceServiceClient.list_pools(ListPoolsRequest)
            -> ListPoolsResponse
    );

    fn request(&self, carried: Carried) -> v1::ListPoolsRequest {
        v1::ListPoolsRequest { name: String::new(), read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::ListPoolsResponse) -> Result<Vec<FoundPool>, ConvertError> {
        let read = |(at, summary): (usize, v1::PoolSummary)| {
            found_pool(summary).map_err(|error| error.within(&format!("pools[{at}]")))
        };
        answer.pools.into_iter().enumerate().map(read).collect()
    }
}

fn found_pool(summary: v1::PoolSummary) -> Result<FoundPool, ConvertError> {
    let v1::PoolSummary { pool, granted, grants, waiting, tenants } = summary;
    let record = pool.ok_or_else(|| ConvertError::new("pool", "required"))?;
    let (key, record) = keyed_record(record).map_err(|error| error.within("pool"))?;
    let (pool_name, pool) = pool_of(&key, &record)
        .ok_or_else(|| ConvertError::new("pool", "unexpected record kind"))?;
    let tenant = |(text, tenant): (String, v1::TenantUse)| {
        Ok(FoundTenant {
            name: name(&text, "tenants")?,
            granted: resources(tenant.granted, "tenants")?,
            allocations: tenant.allocations,
        })
    };
    let tenants = tenants.into_iter().map(tenant).collect::<Result<_, ConvertError>>()?;
    let granted = resources(granted, "granted")?;
    Ok(FoundPool { name: pool_name, pool, granted, grants, waiting, tenants })
}

/// Requests an allocation.
#[derive(Debug, Clone)]
pub struct AllocationRequest(Arc<RequestAllocation>);

impl Write for AllocationRequest {}

impl Operation for AllocationRequest {
    type Output = AllocationId;
    rpc!(
        Write,
        resource_service_client::ResourceServiceClient.request(RequestAllocationRequest)
            -> RequestAllocationResponse
    );

    fn request(&self, carried: Carried) -> v1::RequestAllocationRequest {
        let RequestAllocation { pool, tenant, amount, priority, holder, epoch } = self.0.as_ref();
        v1::RequestAllocationRequest {
            pool: pool.to_string(),
            tenant: tenant.to_string(),
            amount: Some(amount.into()),
            priority: *priority,
            holder: Some(holder.into()),
            epoch: epoch.map(Into::into),
            context: carried.context,
        }
    }

    fn read(&self, answer: v1::RequestAllocationResponse) -> Result<AllocationId, ConvertError> {
        allocation_id(&answer.allocation, "allocation")
    }
}

/// Releases an allocation.
#[derive(Debug, Clone)]
pub struct ReleaseAllocation {
    id: AllocationId,
    epoch: Option<Epoch>,
}

impl Write for ReleaseAllocation {}

impl Operation for ReleaseAllocation {
    type Output = ();
    rpc!(
        Write,
        resource_service_client::ResourceServiceClient.release(ReleaseAllocationRequest)
            -> ReleaseAllocationResponse
    );

    fn request(&self, carried: Carried) -> v1::ReleaseAllocationRequest {
        v1::ReleaseAllocationRequest {
            allocation: self.id.to_string(),
            epoch: self.epoch.map(Into::into),
            context: carried.context,
        }
    }

    fn read(&self, _answer: v1::ReleaseAllocationResponse) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// Lists allocations.
#[derive(Debug, Clone)]
pub struct ListAllocations {
    pool: Option<Name>,
    after: Option<AllocationId>,
}

/// One page of allocations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllocationPage {
    /// The allocations, in key order.
    pub allocations: Vec<FoundAllocation>,
    /// Whether more allocations follow this page.
    pub more: bool,
}

/// A stored allocation with its id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundAllocation {
    /// The allocation's id.
    pub id: AllocationId,
    /// The stored record.
    pub allocation: Versioned<Arc<Allocation>>,
}

impl FoundAllocation {
    /// Returns the id of the session or partition that holds the allocation.
    #[must_use]
    pub fn holder(&self) -> String {
        match &self.allocation.value.holder {
            Holder::Session(session) => session.to_string(),
            Holder::Partition(id) => id.to_string(),
        }
    }
}

impl Read for ListAllocations {}

impl Operation for ListAllocations {
    type Output = AllocationPage;
    rpc!(
        Read,
        resource_service_client::ResourceServiceClient.list_allocations(ListAllocationsRequest)
            -> ListAllocationsResponse
    );

    fn request(&self, carried: Carried) -> v1::ListAllocationsRequest {
        v1::ListAllocationsRequest {
            pool: self.pool.as_ref().map(ToString::to_string).unwrap_or_default(),
            after: self.after.as_ref().map(ToString::to_string).unwrap_or_default(),
            limit: 0,
            read: Some(carried.read.into()),
        }
    }

    fn read(&self, answer: v1::ListAllocationsResponse) -> Result<AllocationPage, ConvertError> {
        let found = |(key, record): KeyedRecord| {
            allocation_of(&key, &record)
                .ok_or_else(|| ConvertError::new("allocations", "unexpected record kind"))
        };
        let records = keyed_records(answer.allocations, "allocations")?;
        let allocations = records.into_iter().map(found).collect::<Result<_, _>>()?;
        Ok(AllocationPage { allocations, more: answer.more })
    }
}

impl Continued for ListAllocations {
    type Item = FoundAllocation;

    fn items(page: AllocationPage) -> (Vec<Self::Item>, bool) {
        (page.allocations, page.more)
    }

    fn continue_after(&mut self, last: &Self::Item) {
        self.after = Some(last.id.clone());
    }

    fn range(&self) -> KeyRange {
        self.pool.as_ref().map_or(KeyRange::all(Kind::Allocation), KeyRange::of_pool)
    }

    fn item(&self, (key, record): KeyedRecord) -> Option<Self::Item> {
        let is_later = self.after.as_ref().is_none_or(|after| key > Key::allocation(after));
        allocation_of(&key, &record).filter(|_| is_later)
    }
}

impl Call<ListAllocations> {
    /// Reads this page and all later ones at one revision, like `all` of [`Client::range`].
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub async fn all(self) -> Result<Response<Vec<FoundAllocation>>, Error> {
        pages::all(self, 0).await
    }
}

/// Extracts the pool from a record returned by a range read or a watch. Returns `None` for other
/// record kinds.
#[must_use]
pub fn pool_of(key: &Key, record: &Versioned<Record>) -> Option<(Name, Versioned<Arc<Pool>>)> {
    let name = key.id::<Pool>()?;
    let Versioned { created, modified, version, value } = record;
    match value {
        Record::Pool(pool) if key.kind == Kind::Pool => {
            let (created, modified, version) = (*created, *modified, *version);
            Some((name, Versioned { created, modified, version, value: pool.clone() }))
        }
        _ => None,
    }
}

/// Extracts the allocation from a record returned by a range read or a watch. Returns `None` for
/// other record kinds.
#[must_use]
pub fn allocation_of(key: &Key, record: &Versioned<Record>) -> Option<FoundAllocation> {
    let id = key.as_allocation()?;
    let Versioned { created, modified, version, value } = record;
    match value {
        Record::Allocation(allocation) => {
            let (created, modified, version) = (*created, *modified, *version);
            let allocation = Versioned { created, modified, version, value: allocation.clone() };
            Some(FoundAllocation { id, allocation })
        }
        _ => None,
    }
}
