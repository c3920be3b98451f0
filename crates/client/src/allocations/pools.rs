//! Resource pools: managing pools, and requesting and releasing allocations.

use std::sync::Arc;

use quorate_core::{
    Allocation, AllocationId, Epoch, Holder, Key, KeyRange, KeyedRecord, Kind, Name, Pool,
    RequestAllocation, Resources, Versioned,
};
use quorate_proto::{
    ConvertError,
    convert::{
        Within as _, each, name, pool::allocation_id, record::resources, required, text_or_empty,
    },
    rpc::resource,
    v1,
};

use crate::{
    call::{
        Call, Response,
        pages::{self, Continued},
    },
    client::Client,
    error::Error,
    keys::typed,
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
    pub fn put_pool(&self, name: &Name, pool: Pool) -> Call<resource::PutPool> {
        let pool = Some((&pool).into());
        let request = v1::PutPoolRequest { name: name.to_string(), pool, context: None };
        Call::write(self, resource::PutPool(request))
    }

    /// Deletes a pool. Fails with reason `PRECONDITION_FAILED` while the pool has allocations.
    pub fn delete_pool(&self, name: &Name) -> Call<resource::DeletePool> {
        let request = v1::DeletePoolRequest { name: name.to_string(), context: None };
        Call::write(self, resource::DeletePool(request))
    }

    /// Lists all pools with their usage, sorted by name.
    pub fn list_pools(&self) -> Call<resource::ListPools, Vec<FoundPool>> {
        Call::read(self, resource::ListPools(Default::default()))
            .decode(|response| each(response.pools, "pools", found_pool))
            .in_pages()
    }

    /// Requests resources from a pool and returns the allocation's id. The allocation stays pending
    /// until it is granted; watch or list its record to find out when.
    pub fn request_allocation(
        &self,
        asked: RequestAllocation,
    ) -> Call<resource::Request, AllocationId> {
        let RequestAllocation { pool, tenant, amount, priority, holder, epoch } = &asked;
        let request = v1::RequestAllocationRequest {
            pool: pool.to_string(),
            tenant: tenant.to_string(),
            amount: Some(amount.into()),
            priority: *priority,
            holder: Some(holder.into()),
            epoch: epoch.map(Into::into),
            context: None,
        };
        Call::write(self, resource::Request(request))
            .decode(|response| allocation_id(&response.allocation, "allocation"))
    }

    /// Releases an allocation, or withdraws a pending one if `epoch` is `None`. Fails with reason
    /// `STALE_EPOCH` if `epoch` is not the allocation's current epoch.
    pub fn release_allocation(
        &self,
        id: &AllocationId,
        epoch: Option<Epoch>,
    ) -> Call<resource::Release> {
        let request = v1::ReleaseAllocationRequest {
            allocation: id.to_string(),
            epoch: epoch.map(Into::into),
            context: None,
        };
        Call::write(self, resource::Release(request))
    }

    /// Lists one page of the allocations of one pool, or of all pools, in key order. The page
    /// starts after `after`.
    pub fn list_allocations(
        &self,
        pool: Option<&Name>,
        after: Option<&AllocationId>,
    ) -> Call<resource::ListAllocations, AllocationPage> {
        let request = v1::ListAllocationsRequest {
            pool: text_or_empty(pool),
            after: text_or_empty(after),
            ..Default::default()
        };
        Call::read(self, resource::ListAllocations(request)).decode(allocation_page)
    }
}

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

fn found_pool(summary: v1::PoolSummary) -> Result<FoundPool, ConvertError> {
    let v1::PoolSummary { pool, granted, grants, waiting, tenants } = summary;
    let (pool_name, pool) = typed::decode::<Pool>(required(pool, "pool")?).within("pool")?;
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

impl Continued<resource::ListAllocations> for AllocationPage {
    type Item = FoundAllocation;

    fn items(self) -> (Vec<Self::Item>, bool) {
        (self.allocations, self.more)
    }

    fn continue_after(list: &mut resource::ListAllocations, last: &Self::Item) {
        list.0.after = last.id.to_string();
    }

    fn range(list: &resource::ListAllocations) -> KeyRange {
        Name::new(&list.0.pool)
            .map_or(KeyRange::all(Kind::Allocation), |pool| KeyRange::of_pool(&pool))
    }

    fn item(list: &resource::ListAllocations, (key, record): KeyedRecord) -> Option<Self::Item> {
        if allocation_id(&list.0.after, "after").is_ok_and(|after| key <= Key::allocation(&after)) {
            return None;
        }
        let (id, allocation) = typed::of::<Allocation>(&key, &record)?;
        Some(FoundAllocation { id, allocation })
    }
}

impl Call<resource::ListAllocations, AllocationPage> {
    /// Reads this page and all later ones at one revision, like `all` of [`Client::range`].
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub async fn all(self) -> Result<Response<Vec<FoundAllocation>>, Error> {
        pages::all(self, 0).await
    }
}

fn allocation_page(response: v1::ListAllocationsResponse) -> Result<AllocationPage, ConvertError> {
    let found = |record| {
        let (id, allocation) = typed::decode::<Allocation>(record)?;
        Ok(FoundAllocation { id, allocation })
    };
    let allocations = each(response.allocations, "allocations", found)?;
    Ok(AllocationPage { allocations, more: response.more })
}
