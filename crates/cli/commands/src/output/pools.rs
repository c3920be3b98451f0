//! Rows that show pools and allocations.

use std::time::{Duration, SystemTime};

use quorate_client::{FoundPool, allocations::leases::Waiting};
use quorate_core::{
    Allocation, AllocationStatus, Name, internal::lease::Units, streams::view::Grant,
};
use quorate_json::values::{GrantRow, PoolSummaryRow, PoolUse, TenantUse};
use serde::Serialize;

use super::{
    Row, Table,
    text::{self, amounts},
    views::words,
};

/// How the label of a session starts that only repeats its job.
pub(crate) const JOB_LABEL: &str = "pool run ";

/// Builds the row of a pool with its usage and its named units.
pub(crate) fn pool_row(found: &FoundPool, units: Units) -> PoolSummaryRow {
    let tenants = found.tenants.iter().map(|tenant| {
        let in_use = TenantUse { granted: tenant.granted.clone(), allocations: tenant.allocations };
        (tenant.name.clone(), in_use)
    });
    let in_use = PoolUse {
        granted: found.granted.clone(),
        grants: found.grants,
        waiting: found.waiting,
        tenants: tenants.collect(),
    };
    let row = PoolSummaryRow::new(found.name.as_str(), &found.pool.value, &in_use);
    PoolSummaryRow { units: Some(units), ..row }
}

impl Row for PoolSummaryRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("NAME", |row| &row.pool.name);
        table.right("ALLOCATIONS", |row| row.grants);
        table.right("WAITING", |row| row.waiting);
        table.text("CAPACITY", |row| amounts(&row.pool.capacity));
        table.text("GRANTED", |row| amounts(&row.granted));
        table.text("TENANTS", |row| {
            let names: Vec<_> =
                row.pool.tenants.iter().map(|tenant| tenant.name.as_str()).collect();
            text::dash_if_empty(&names.join(" "))
        });
        table.text("UNITS", |row| row.units.as_ref().map(units).unwrap_or_default());
        table.optional(&["TENANTS"]);
        table.remark("UNITS");
    }
}

/// Summarizes an allocation's state, tenant and amount.
pub(crate) fn allocation_summary(allocation: &Allocation) -> String {
    format!("{} {} {}", allocation.state.as_str(), allocation.tenant, amounts(&allocation.amount))
}

/// Formats units: `gpu=[0,1]`.
pub(super) fn units(units: &Units) -> String {
    let lists = units.iter().map(|(resource, names)| format!("{resource}=[{}]", names.join(",")));
    lists.collect::<Vec<_>>().join(",")
}

/// A row of `allocation list`: an allocation, and the reason why it waits.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct ExplainedAllocationRow {
    #[serde(flatten)]
    grant: GrantRow,
    #[serde(flatten)]
    wait: Option<WaitFields>,
    /// Whether it has a lease, units or a job. Only then does the table name its holder.
    #[serde(skip)]
    has_status: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
struct WaitFields {
    position: Option<u64>,
    reason: String,
    message: String,
}

impl ExplainedAllocationRow {
    pub(crate) fn new(grant: &Grant, wait: Option<Waiting>) -> Self {
        let wait = wait.filter(|_| grant.allocation.grant().is_none()).map(|wait| WaitFields {
            position: (wait.position > 0).then_some(wait.position),
            reason: wait.reason,
            message: wait.message,
        });
        let has_status = grant.status != AllocationStatus::default();
        Self { grant: GrantRow::new(grant), wait, has_status }
    }

    /// Formats its job as `USER@HOST PROGRAM H:MM:SS`.
    fn job(&self) -> Option<String> {
        let GrantRow { user, host, program, started_ms, .. } = &self.grant;
        let job = text::job(user.as_ref()?, host.as_ref()?, program.as_ref()?);
        Some(words(&[&job, &started_ms.map(time_since).unwrap_or_default()]))
    }

    /// Describes its job, then why it waits or which units it has, and then its holder.
    fn details(&self) -> String {
        let grant = &self.grant;
        let job = self.job();
        let state = match &self.wait {
            Some(wait) => {
                let place = wait.position.map(|place| format!("#{place}, ")).unwrap_or_default();
                let seconds = seconds_since(grant.allocation.waiting_since_ms);
                format!("{place}{seconds} s: {}", wait.message)
            }
            None => words(&[&units(&grant.units), grant.cause.unwrap_or_default()]),
        };

        let repeats_job = |label: &str| job.is_some() && label.starts_with(JOB_LABEL);
        let label = grant.holder_label.as_deref().filter(|label| !repeats_job(label));
        let holder = match grant.holder_worker.as_ref().map(Name::as_str).or(label) {
            Some(holder) if self.has_status => format!("({holder})"),
            _ => String::new(),
        };
        words(&[&job.unwrap_or_default(), &state, &holder])
    }
}

impl Row for ExplainedAllocationRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("ID", |row| &row.grant.allocation.id);
        table.left("STATE", |row| row.grant.allocation.state);
        table.left("TENANT", |row| &row.grant.allocation.tenant);
        table.left("OWNER", |row| {
            let allocation = &row.grant.allocation;
            words(&[&allocation.owner, if allocation.required { "(required)" } else { "" }])
        });
        table.left("TOKEN", |row| text::or_dash(row.grant.allocation.token));
        table.right("PRIORITY", |row| row.grant.allocation.priority);
        table.text("AMOUNT", |row| amounts(&row.grant.allocation.amount));
        table.text("DETAILS", Self::details);
        table.optional(&["PRIORITY", "TOKEN"]);
        table.remark("DETAILS");
    }
}

/// Formats the time since a moment as `H:MM:SS`.
pub(super) fn time_since(unix_ms: u64) -> String {
    let seconds = seconds_since(unix_ms);
    format!("{}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

fn seconds_since(unix_ms: u64) -> u64 {
    let since = SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms);
    since.elapsed().unwrap_or_default().as_secs()
}
