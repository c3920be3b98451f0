//! Rows that show pools and allocations.

use quorate_client::FoundPool;
use quorate_core::Allocation;
use quorate_json::values::{AllocationRow, PoolRow, PoolUse, TenantUse, amounts};

use super::{
    Column::{self, Left, Right, Text},
    Row,
    records::demand,
    text,
};

/// Builds the row of a pool with its usage.
pub(crate) fn pool_row(found: &FoundPool) -> PoolRow {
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
        Right("GRANTS"),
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
        Left("EPOCH"),
        Right("PRIORITY"),
        Text("AMOUNT"),
    ];
    const SPARE: &'static [&'static str] = &["PRIORITY", "EPOCH"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.state.to_owned(),
            self.tenant.clone(),
            if self.required { format!("{} (required)", self.owner) } else { self.owner.clone() },
            text::or_dash(self.epoch.as_deref()),
            self.priority.to_string(),
            demand(&self.amount),
        ]
    }
}
