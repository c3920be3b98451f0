//! Rows that show pools and allocations.

use std::time::{Duration, SystemTime};

use quorate_client::{FoundPool, allocations::leases::Waiting};
use quorate_core::{
    Allocation, AllocationStatus, Job, Name, PoolUnits, internal::lease::Units,
    streams::view::Grant,
};
use quorate_json::values::{AllocationRow, PoolRow, PoolUse, TenantUse, amounts};
use serde::Serialize;

use super::{
    Column::{self, Left, Right, Text},
    Row,
    records::demand,
    text,
    views::words,
};

/// How the label of a session starts that only repeats its job.
pub(crate) const JOB_LABEL: &str = "pool run ";

/// Builds the row of a pool with its usage.
fn pool_row(found: &FoundPool) -> PoolRow {
    let tenants = found.tenants.iter().map(|tenant| {
        let (granted, allocations) = (tenant.granted.clone(), tenant.allocations);
        (tenant.name.clone(), TenantUse { granted, allocations })
    });
    let in_use = PoolUse {
        granted: found.granted.clone(),
        grants: found.grants,
        waiting: found.waiting,
        tenants: tenants.collect(),
    };
    PoolRow::new(&found.name, &found.pool.value, &in_use)
}

impl Row for PoolRow {
    const COLUMNS: &'static [Column] = &[
        Left("NAME"),
        Right("ALLOCATIONS"),
        Right("WAITING"),
        Text("CAPACITY"),
        Text("GRANTED"),
        Text("TENANTS"),
    ];
    const SPARE: &'static [&'static str] = &["TENANTS"];

    fn cells(&self) -> Vec<String> {
        let tenants: Vec<_> = self.tenants.iter().map(|tenant| tenant.name.as_str()).collect();
        let tenants = tenants.join(" ");
        vec![
            self.name.clone(),
            self.grants.to_string(),
            self.waiting.to_string(),
            demand(&self.capacity),
            demand(&self.granted),
            text::or_dash(Some(tenants.as_str()).filter(|tenants| !tenants.is_empty())),
        ]
    }
}

/// Summarizes an allocation's state, tenant and amount.
pub(crate) fn allocation_summary(allocation: &Allocation) -> String {
    format!(
        "{} {} {}",
        allocation.state.as_str(),
        allocation.tenant,
        demand(&amounts(&allocation.amount))
    )
}

impl Row for AllocationRow {
    const COLUMNS: &'static [Column] = &[
        Left("ID"),
        Left("STATE"),
        Left("TENANT"),
        Left("OWNER"),
        Left("TOKEN"),
        Right("PRIORITY"),
        Text("AMOUNT"),
    ];
    const SPARE: &'static [&'static str] = &["PRIORITY", "TOKEN"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.state.to_owned(),
            self.tenant.clone(),
            if self.required { format!("{} (required)", self.owner) } else { self.owner.clone() },
            text::token(self.epoch.as_deref()),
            self.priority.to_string(),
            demand(&self.amount),
        ]
    }
}

/// Formats units: `gpu=[0,1]`.
pub(super) fn units(units: &Units) -> String {
    let lists = units.iter().map(|(resource, names)| format!("{resource}=[{}]", names.join(",")));
    lists.collect::<Vec<_>>().join(",")
}

/// A pool with its policy and its named units.
#[derive(Debug, Serialize)]
pub(crate) struct UnitsPoolRow {
    #[serde(flatten)]
    row: PoolRow,
    grace_ms: u64,
    starving_after_ms: u64,
    idle_timeout_ms: u64,
    units: Units,
}

impl UnitsPoolRow {
    pub(crate) fn new(found: &FoundPool, units: Option<PoolUnits>) -> Self {
        let quorate_core::PoolPolicy { grace_ms, starving_after_ms, idle_timeout_ms } =
            found.pool.value.policy;
        Self {
            row: pool_row(found),
            grace_ms,
            starving_after_ms,
            idle_timeout_ms,
            units: units.unwrap_or_default().units,
        }
    }
}

impl Row for UnitsPoolRow {
    const COLUMNS: &'static [Column] = &with_remark::<7>(PoolRow::COLUMNS, "UNITS");
    const SPARE: &'static [&'static str] = PoolRow::SPARE;
    const ENDS_WITH_REMARK: bool = true;

    fn cells(&self) -> Vec<String> {
        [self.row.cells(), vec![units(&self.units)]].concat()
    }
}

/// An allocation with its lease and units, or the reason why it waits.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct ExplainedAllocationRow {
    #[serde(flatten)]
    row: AllocationRow,
    /// The fencing token of its grant.
    token: Option<i64>,
    #[serde(flatten)]
    status: Option<StatusFields>,
    #[serde(flatten)]
    wait: Option<WaitFields>,
    #[serde(flatten)]
    job: Option<JobFields>,
    holder_label: Option<String>,
    holder_account: Option<String>,
    holder_worker: Option<Name>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
struct JobFields {
    user: String,
    host: String,
    program: String,
    /// When it was granted. `None` while it waits.
    started_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
struct StatusFields {
    lease: bool,
    units: Units,
    cause: Option<&'static str>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
struct WaitFields {
    waiting_since_ms: u64,
    position: Option<u64>,
    reason: String,
    message: String,
}

impl ExplainedAllocationRow {
    pub(crate) fn new(grant: &Grant, wait: Option<Waiting>) -> Self {
        let allocation = &grant.allocation;
        let status = Some(grant.status.clone()).filter(|it| *it != AllocationStatus::default());
        let job = status.as_ref().and_then(|it| it.job.clone());
        let job = job.map(|Job { user, host, program, .. }| JobFields {
            user,
            host,
            program,
            started_ms: allocation.grant().map(|it| it.at_ms),
        });
        let status = status.map(|it| StatusFields {
            lease: it.is_lease(),
            cause: it.cause.map(|it| it.as_str()),
            units: it.units,
        });
        let wait = wait.filter(|_| allocation.grant().is_none()).map(|it| WaitFields {
            waiting_since_ms: allocation.waiting_since_ms,
            position: Some(it.position).filter(|it| *it > 0),
            reason: it.reason,
            message: it.message,
        });
        Self {
            row: AllocationRow::new(&grant.id, allocation),
            token: allocation.grant().map(|granted| granted.epoch.token()),
            status,
            wait,
            job,
            holder_label: Some(grant.holder_label.clone()).filter(|it| !it.is_empty()),
            holder_account: Some(grant.holder_account.clone()).filter(|it| !it.is_empty()),
            holder_worker: grant.holder_worker.clone(),
        }
    }
}

impl Row for ExplainedAllocationRow {
    const COLUMNS: &'static [Column] = &with_remark::<8>(AllocationRow::COLUMNS, "DETAILS");
    const SPARE: &'static [&'static str] = AllocationRow::SPARE;
    const ENDS_WITH_REMARK: bool = true;

    fn cells(&self) -> Vec<String> {
        let details = match (&self.wait, &self.status) {
            (Some(wait), _) => {
                let place = wait.position.map(|it| format!("#{it}, ")).unwrap_or_default();
                format!("{place}{} s: {}", seconds_since(wait.waiting_since_ms), wait.message)
            }
            (None, Some(it)) => {
                format!("{} {}", units(&it.units), it.cause.unwrap_or_default()).trim().to_owned()
            }
            (None, None) => String::new(),
        };
        let job = self.job.as_ref().map(JobFields::describe).unwrap_or_default();
        let label = self
            .holder_label
            .as_deref()
            .filter(|it| self.job.is_none() || !it.starts_with(JOB_LABEL));
        let holder = self.holder_worker.as_ref().map(Name::as_str).or(label);
        let holder = holder
            .filter(|_| self.status.is_some())
            .map(|it| format!("({})", text::cell(it.as_bytes())));
        [self.row.cells(), vec![words(&[&job, &details, &holder.unwrap_or_default()])]].concat()
    }
}

impl JobFields {
    /// Formats it as `USER@HOST PROGRAM H:MM:SS`.
    fn describe(&self) -> String {
        let job = text::job(&self.user, &self.host, &self.program);
        let time = self.started_ms.map(time_since).unwrap_or_default();
        text::cell(words(&[&job, &time]).as_bytes())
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

/// Appends a column of text.
const fn with_remark<const N: usize>(columns: &[Column], title: &'static str) -> [Column; N] {
    let mut all = [Text(title); N];
    all.split_at_mut(N - 1).0.copy_from_slice(columns);
    all
}
