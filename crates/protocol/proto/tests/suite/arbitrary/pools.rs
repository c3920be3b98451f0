//! Arbitrary pools, allocations and leases, and what shards need and hold.

use std::sync::Arc;

use proptest::{collection::vec, option, prelude::*, sample::select};
use quorate_core::{
    Allocation, AllocationGrant, AllocationId, AllocationState, AllocationStatus, Epoch, Holder,
    Holding, Key, PartitionId, PartitionNeeds, Pool, PoolPolicy, PoolUnits, Preemption, Record,
    RestoreEpoch, RevocationCause, Set, Tenant,
};

use super::{name, resources, revision, session};

pub(super) fn allocation_id() -> impl Strategy<Value = AllocationId> {
    (name(), any::<u64>(), 0..3_u32).prop_map(|(pool, number, part)| AllocationId {
        pool,
        number,
        part,
    })
}

pub(super) fn pool() -> impl Strategy<Value = Pool> {
    let limit = proptest::collection::btree_map(name(), any::<u64>(), 0..3);
    let tenant = (1..u64::MAX, resources(), limit, any::<u32>()).prop_map(
        |(weight, guarantee, limit, priority)| Tenant { weight, guarantee, limit, priority },
    );
    let policy = (any::<u64>(), any::<u64>(), any::<u64>()).prop_map(
        |(grace_ms, starving_after_ms, idle_timeout_ms)| PoolPolicy {
            grace_ms,
            starving_after_ms,
            idle_timeout_ms,
        },
    );
    (resources(), proptest::collection::btree_map(name(), tenant, 0..3), policy)
        .prop_map(|(capacity, tenants, policy)| Pool { capacity, tenants, policy })
}

pub(super) fn allocation() -> impl Strategy<Value = Allocation> {
    let holder = prop_oneof![
        session().prop_map(Holder::Session),
        (name(), any::<u32>())
            .prop_map(|(network, index)| Holder::Partition(PartitionId::new(network, index))),
    ];
    let grant = (any::<u64>(), revision(), session(), any::<u64>()).prop_map(
        |(restore, revision, session, at_ms)| AllocationGrant {
            epoch: Epoch { restore: RestoreEpoch(restore), revision },
            session,
            at_ms,
        },
    );
    let why = (allocation_id(), name(), name())
        .prop_map(|(request, tenant, resource)| Preemption { request, tenant, resource });
    let state =
        (0..3_u8, grant, any::<u64>(), why).prop_map(|(at, grant, until_ms, why)| match at {
            0 => AllocationState::Waiting,
            1 => AllocationState::Granted(grant),
            _ => AllocationState::Revoking { grant, until_ms, why },
        });
    (name(), resources(), any::<u32>(), holder, any::<u64>(), (state, any::<bool>())).prop_map(
        |(tenant, amount, priority, holder, waiting_since_ms, (state, required))| Allocation {
            tenant,
            amount,
            priority,
            holder,
            waiting_since_ms,
            state,
            required,
        },
    )
}

pub(super) fn lease_record() -> impl Strategy<Value = (Key, Record)> {
    let units = || proptest::collection::btree_map(name(), vec(".{0,6}", 0..3), 0..3);
    let cause = option::of(select(RevocationCause::ALL.to_vec()));
    let partition = || (name(), any::<u32>()).prop_map(|(set, index)| PartitionId::new(set, index));
    let labels = || proptest::collection::btree_map(".{0,6}", ".{0,6}", 0..3);
    let amounts = proptest::collection::btree_map(name(), 0..3_u64, 0..3);
    let holding = (option::of(name()), units(), units(), any::<bool>(), any::<Option<u64>>());
    let defaults = (resources(), labels(), option::of(name()), option::of(name()));
    prop_oneof![
        (name(), defaults).prop_map(|(id, fields)| {
            let mut set = Set::default();
            (set.needs, set.requires, set.pool, set.tenant) = fields;
            (Key::set(&id), Record::Set(Arc::new(set)))
        }),
        (partition(), (amounts, labels())).prop_map(|(id, fields)| {
            let mut own = PartitionNeeds::default();
            (own.needs, own.requires) = fields;
            (Key::of::<PartitionNeeds>(&id), Record::PartitionNeeds(Arc::new(own)))
        }),
        (partition(), holding).prop_map(|(id, fields)| {
            let mut held = Holding::default();
            (
                held.worker,
                held.pool_units,
                held.worker_units,
                held.is_outdated,
                held.revoked_until_ms,
            ) = fields;
            (Key::of::<Holding>(&id), Record::Holding(Arc::new(held)))
        }),
        (allocation_id(), (resources(), units(), cause)).prop_map(|(id, fields)| {
            let mut status = AllocationStatus::default();
            (status.leased, status.units, status.cause) = fields;
            (Key::of::<AllocationStatus>(&id), Record::AllocationStatus(Arc::new(status)))
        }),
        (name(), units()).prop_map(|(id, units)| {
            let mut pool = PoolUnits::default();
            pool.units = units;
            (Key::of::<PoolUnits>(&id), Record::PoolUnits(Arc::new(pool)))
        }),
    ]
}
