//! Pools of resources, such as GPUs, and the allocations through which tenants share them.
//!
//! A `Pool` has a capacity, and tenants with guarantees and limits. An `Allocation` is a request
//! for an amount of it, held by a session or a partition, and is waiting, granted or being revoked.
//! A pool can name its units, such as the cards of a machine, and a grant then lists the ones it
//! has. A lease is an allocation that keeps its resources until its holder releases them or its
//! session ends. (What etcd calls a lease is a session here.)
//!
//! For example, `PutPool` creates a pool of four GPUs. `RequestAllocation` asks for two, and the
//! allocation waits until the leader proposes `GrantAllocations`. Normally the holder ends it with
//! `ReleaseAllocation`. If another tenant needs the GPUs first, `RevokeAllocations` starts a grace
//! period. If the holder has not let go by then, the leader evicts its session, and the GPUs are
//! free only once that has ended.
//!
//! A set or network can name a pool. Each of its partitions then *requires* an allocation of the needs that the pool has, and is
//! assigned only while that is granted. The grant belongs to the partition, so it lasts through moves and failovers. Its revocation
//! asks the owner to release the partition. Other needs come from the worker, which can name its units too. A `Holding` tells the
//! owner all its units.
//!
//! # Invariants
//!
//! - No grant takes a pool above its capacity or a tenant above its limit, whoever proposes it.
//!   Both can be lowered later, so what is already granted may exceed them. A granted unit that the
//!   pool no longer lists counts against the limit, but not against the capacity.
//! - Each grant has a new epoch, and a release or a revocation must name the current one.
//! - A session's grant ends with the session. A partition's grant is bound to the session of its owner, if it has one.
//! - A required grant never ends while its partition has an owner.
//! - A named unit of a pool is in at most one grant, and one of a worker in at most one holding.
//! - An allocation belongs to an existing pool, and to a tenant of that pool or the default tenant.
//! - A partition has at most one allocation that its set or network requires for it.
//!
//! This folder must not know how fair shares are computed, or which request is served next. The
//! leader decides that, and apply only checks that the decision is still valid.
//!
//! `pool` defines pools and allocations, and `grant` adds leases and named units. `needs` divides what a partition needs between
//! its pool and its worker, `requirement` says which records lag behind that, and `clearance` whether it may be assigned. `holding`
//! is what its owner has. `sums` keeps running totals, so that a
//! capacity check is a lookup and not a scan.

pub(crate) mod apply;
pub(crate) mod clearance;
pub(crate) mod grant;
pub(crate) mod holding;
pub(crate) mod invariant;
pub(crate) mod needs;
pub mod pool;
pub mod requirement;
pub(crate) mod sums;
