//! Leases and named units: their commands and records.

use quorate_core::{
    AllocationId, AllocationStatus, Command, Epoch, Job, PoolChange, PoolUnits, Record,
    RestoreEpoch, Revision, RevocationCause, SessionId, TenantChange,
    fixtures::{name, resources},
    internal::lease::{Acquire, PoolCommand, Use},
};

use super::Golden;

pub(super) fn add(golden: &mut Golden) {
    let (restore, revision) = (RestoreEpoch(1), Revision(2));
    let (id, session) =
        (AllocationId { pool: name("p"), number: 3, part: 4 }, SessionId { restore, revision });
    let (mut tenant, mut change, mut pool) =
        (TenantChange::default(), PoolChange::default(), PoolUnits::default());
    (tenant.weight, tenant.priority, tenant.guarantee) =
        (Some(5), Some(6), [(name("gpu"), 7)].into());
    tenant.limit = [(name("gpu"), Some(8)), (name("seat"), None)].into();
    pool.units = [(name("gpu"), vec!["0".to_owned(), "1".to_owned()])].into();
    (change.capacity, change.units) = ([(name("seat"), 9)].into(), pool.units.clone());
    (change.tenants, change.removed_tenants) = ([(name("a"), tenant)].into(), [name("b")].into());
    (change.grace_ms, change.starving_after_ms, change.idle_timeout_ms) =
        (Some(10), Some(0), Some(11));
    let amount = resources([("gpu", 2)]);
    let commands = [
        PoolCommand::Create(name("p"), Box::new(change)),
        PoolCommand::Set(name("p"), Box::default()),
        PoolCommand::Acquire(Acquire {
            pool: name("p"),
            tenant: name("a"),
            amount: amount.clone(),
            priority: 12,
            session,
        }),
        PoolCommand::Report(
            session,
            vec![Use { id: id.clone(), basis: revision, amount: amount.clone() }],
        ),
        PoolCommand::Restore(vec![(id.clone(), Epoch { restore, revision })]),
        PoolCommand::Enforce(id),
    ];
    golden.add("leases.commands", &commands.map(Command::Pool));
    let statuses = RevocationCause::ALL.map(|cause| {
        let mut status = AllocationStatus::default();
        (status.leased, status.units, status.cause) =
            (amount.clone(), pool.units.clone(), Some(cause));
        Record::AllocationStatus(status.into())
    });
    golden.add("leases.records", &(statuses, Record::PoolUnits(pool.into())));

    let mut job = Job::default();
    job.user = "u".into();
    job.host = "h".into();
    job.program = "p".into();
    let request = Acquire { pool: name("p"), tenant: name("a"), amount, priority: 12, session };
    let command = Command::Pool(PoolCommand::AcquireFor(request, job.clone().into()));
    let mut status = AllocationStatus::default();
    status.job = Some(job);
    golden.add("leases.job", &(command, Record::AllocationStatus(status.into())));

    let if_absent = PoolCommand::CreateIfAbsent(name("p"), Box::default());
    golden.add("leases.if_absent", &Command::Pool(if_absent));
}
