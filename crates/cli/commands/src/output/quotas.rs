//! Rows that show quotas.
//!
//! The names of the JSON fields are an interface: fields are added, never renamed.

use std::collections::BTreeMap;

use quorate_client::access::quotas::{AccountUsage, Quota};
use quorate_core::MemberId;
use serde::Serialize;

use super::{Row, Table, text::or_dash};

/// The keys below a prefix, without those that another row counts.
#[derive(Debug, Serialize)]
pub(crate) struct UsageRow {
    pub(crate) prefix: String,
    pub(crate) keys: u64,
    pub(crate) used_bytes: u64,
}

impl Row for UsageRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("PREFIX", |row| if row.prefix.is_empty() { "(no prefix)" } else { &row.prefix });
        table.right("KEYS", |row| row.keys);
        table.right("USED", |row| size(row.used_bytes));
    }
}

/// A quota and its usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct QuotaRow {
    /// Empty for the whole store.
    pub(crate) prefix: String,
    used_bytes: u64,
    bytes_max: Option<u64>,
    /// The member whose memory determines the quota.
    derived_from_member: Option<u64>,
    /// The largest store that the members can hold, and what limits that.
    capacity_bytes: Option<u64>,
    capacity_source: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    class_bytes: BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) accounts: Vec<AccountRow>,
}

/// The bytes of one class in the store.
#[derive(Debug, Serialize)]
pub(crate) struct ClassRow(String, u64);

impl Row for ClassRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("CLASS", |Self(class, _)| class);
        table.right("USED", |Self(_, bytes)| size(*bytes));
    }
}

/// What the sessions of an account use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct AccountRow {
    account: String,
    sessions: u64,
    response_bytes: u64,
}

impl From<AccountUsage> for AccountRow {
    fn from(AccountUsage { account, sessions, response_bytes, .. }: AccountUsage) -> Self {
        Self { account, sessions, response_bytes }
    }
}

impl Row for AccountRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("ACCOUNT", |row| &row.account);
        table.right("SESSIONS", |row| row.sessions);
        table.right("RESPONSES", |row| size(row.response_bytes));
    }
}

impl QuotaRow {
    /// Returns the classes that are in use.
    pub(crate) fn classes(&self) -> Vec<ClassRow> {
        let used = self.class_bytes.iter().filter(|(_, bytes)| **bytes > 0);
        used.map(|(class, bytes)| ClassRow(class.clone(), *bytes)).collect()
    }

    /// Describes the members' capacity if the quota exceeds it.
    pub(crate) fn shortfall(&self) -> Option<String> {
        let capacity = self.capacity_bytes.filter(|it| Some(*it) < self.bytes_max)?;
        Some(format!("the {} holds only {}", self.capacity_source.as_ref()?, size(capacity)))
    }

    /// Describes where the quota comes from.
    fn source(&self) -> String {
        let source = match (self.bytes_max, self.derived_from_member) {
            (None, _) => "-".to_owned(),
            (_, Some(member)) => format!("memory of coordinator {member}"),
            (_, None) => "set".to_owned(),
        };
        self.shortfall().map_or(source.clone(), |shortfall| format!("{source}; {shortfall}"))
    }
}

impl From<Quota> for QuotaRow {
    fn from(quota: Quota) -> Self {
        let (capacity_bytes, capacity_source) = quota.capacity.unzip();
        Self {
            prefix: quota.prefix,
            used_bytes: quota.used_bytes,
            bytes_max: quota.bytes_max,
            derived_from_member: quota.derived_from.map(MemberId::get),
            capacity_bytes,
            capacity_source,
            class_bytes: quota.class_bytes,
            accounts: quota.accounts.into_iter().map(AccountRow::from).collect(),
        }
    }
}

impl Row for QuotaRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("PREFIX", |row| if row.prefix.is_empty() { "(store)" } else { &row.prefix });
        table.right("USED", |row| size(row.used_bytes));
        table.right("QUOTA", |row| or_dash(row.bytes_max.map(size)));
        table.right("USE", |row| used_percent(row.used_bytes, row.bytes_max));
        table.left("SOURCE", Self::source);
    }
}

/// Formats how much of a quota is used, such as `81%`.
pub(super) fn used_percent(used_bytes: u64, bytes_max: Option<u64>) -> String {
    let percent = bytes_max.and_then(|max| used_bytes.saturating_mul(100).checked_div(max));
    or_dash(percent.map(|percent| format!("{percent}%")))
}

/// Formats a size in binary units, such as `512 B` or `1.5 MiB`.
pub(super) fn size(bytes: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|(_, shift)| bytes >> shift > 0) {
        Some((unit, shift)) => {
            let tenths = bytes.saturating_mul(10) >> shift;
            format!("{}.{} {unit}", tenths / 10, tenths % 10)
        }
        None => format!("{bytes} B"),
    }
}
