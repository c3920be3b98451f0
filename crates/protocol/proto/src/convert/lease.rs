//! Leases, named units and changes of pools.

use quorate_core::{AllocationStatus, Job, PoolChange, PoolUnits, RevocationCause, TenantChange};

use super::{
    ConvertError, Within, decode_enum,
    fields::fields,
    name,
    needs::{amounts, by_name, by_text, read_amounts, read_units, unit_names},
    record::resources,
};
use crate::v1;

impl From<&AllocationStatus> for v1::AllocationStatus {
    fn from(status: &AllocationStatus) -> Self {
        let cause = status.cause.map_or(0, RevocationCause::number);
        Self {
            leased: Some((&status.leased).into()),
            units: unit_names(&status.units),
            cause,
            job: status.job.clone().map(Into::into),
        }
    }
}

impl From<Job> for v1::Job {
    fn from(Job { user, host, program, .. }: Job) -> Self {
        Self { user, host, program }
    }
}

impl From<v1::Job> for Job {
    fn from(message: v1::Job) -> Self {
        let mut job = Self::default();
        job.user = message.user;
        job.host = message.host;
        job.program = message.program;
        job
    }
}

impl TryFrom<v1::AllocationStatus> for AllocationStatus {
    type Error = ConvertError;

    fn try_from(message: v1::AllocationStatus) -> Result<Self, ConvertError> {
        let mut status = Self::default();
        status.leased = resources(message.leased, "leased")?;
        status.units = read_units(message.units, "units")?;
        status.job = message.job.map(Into::into);
        if message.cause != 0 {
            status.cause =
                Some(decode_enum(message.cause, RevocationCause::from_number).within("cause")?);
        }
        Ok(status)
    }
}

fields!(PoolUnits = v1::PoolUnits { units, .. });

/// Without a name and a context.
impl From<&PoolChange> for v1::ChangePoolRequest {
    fn from(change: &PoolChange) -> Self {
        let tenant = |it: &TenantChange| v1::TenantChange {
            weight: it.weight,
            guarantee: amounts(&it.guarantee),
            limit: it
                .limit
                .iter()
                .filter_map(|(name, most)| Some((name.to_string(), (*most)?)))
                .collect(),
            unlimited: it
                .limit
                .iter()
                .filter(|(_, most)| most.is_none())
                .map(|(name, _)| name.to_string())
                .collect(),
            priority: it.priority,
        };
        Self {
            capacity: amounts(&change.capacity),
            units: unit_names(&change.units),
            tenants: by_text(&change.tenants, tenant),
            removed_tenants: change.removed_tenants.iter().map(ToString::to_string).collect(),
            grace_ms: change.grace_ms,
            starving_after_ms: change.starving_after_ms,
            idle_timeout_ms: change.idle_timeout_ms,
            ..Self::default()
        }
    }
}

/// Ignores the name and the context.
impl TryFrom<v1::ChangePoolRequest> for PoolChange {
    type Error = ConvertError;

    fn try_from(message: v1::ChangePoolRequest) -> Result<Self, ConvertError> {
        let mut change = Self::default();
        change.capacity = read_amounts(message.capacity, "capacity")?;
        change.units = read_units(message.units, "units")?;
        for (tenant, it) in by_name(message.tenants, "tenants", |it| it)? {
            let read = read_tenant(it).within(&format!("tenants[{tenant}]"))?;
            change.tenants.insert(tenant, read);
        }
        change.removed_tenants = message
            .removed_tenants
            .iter()
            .map(|it| name(it, "removed_tenants"))
            .collect::<Result<_, _>>()?;
        (change.grace_ms, change.starving_after_ms) = (message.grace_ms, message.starving_after_ms);
        change.idle_timeout_ms = message.idle_timeout_ms;
        Ok(change)
    }
}

fn read_tenant(message: v1::TenantChange) -> Result<TenantChange, ConvertError> {
    let mut change = TenantChange::default();
    (change.weight, change.priority) = (message.weight, message.priority);
    change.guarantee = read_amounts(message.guarantee, "guarantee")?;
    change.limit = by_name(message.limit, "limit", Some)?;
    for resource in &message.unlimited {
        if change.limit.insert(name(resource, "unlimited")?, None).flatten().is_some() {
            return Err(ConvertError::new(
                "unlimited",
                format!("not {resource}, which has a limit too"),
            ));
        }
    }
    Ok(change)
}
