//! Health checks for nearly exhausted quotas.

use quorate_core::{
    Severity,
    internal::{QuotaUsage, disk_budget, prefix_quotas, reported_disks, store_quota},
};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

const WARNING_PERCENT: u64 = 80;
/// Below 100, since rejected writes leave the last bytes unused.
const CRITICAL_PERCENT: u64 = 95;

/// Checks the store quota and the limit of each voter's disk.
pub(super) fn store(context: &HealthContext, _: &mut Ages) -> Findings {
    let (state, quota) = (context.state(), store_quota(context.state()));
    let of_disks = reported_disks(state).filter_map(|disk| {
        let (member, bytes_max) = (disk.member, disk.store_bytes_max());
        let (severity, percent) = fullness(quota.used_bytes.max(1), bytes_max)?;
        let effect = match fullness(quota.used_bytes.max(1), disk_budget(state)?.store_bytes_max()) {
            Some(_) => "writes that add data fail",
            None => "it falls behind the others",
        };
        let message = format!(
            "the store takes at least {percent}% of the {bytes_max} bytes that the disk of member {member} \
             can hold. When that is full, {effect}: delete data, or free or add disk space"
        );
        let finding = Finding { value: quota.used_bytes, ..Finding::new(severity, message) };
        Some((format!("disk-{member}"), finding))
    });
    let of_store = nearly_full("the store", &quota).map(|finding| ("store".to_owned(), finding));
    of_disks.chain(of_store).collect()
}

/// Checks the prefix quotas, with one finding per prefix.
pub(super) fn prefixes(context: &HealthContext, _: &mut Ages) -> Findings {
    let found = prefix_quotas(context.state()).filter_map(|quota| {
        let finding = nearly_full(&format!("prefix {}", quota.prefix), &quota)?;
        Some((quota.prefix, finding))
    });
    found.collect()
}

fn nearly_full(what: &str, quota: &QuotaUsage) -> Option<Finding> {
    let bytes_max = quota.bytes_max?;
    let (severity, percent) = fullness(quota.used_bytes, bytes_max)?;
    let message = format!(
        "{what} uses at least {percent}% of its quota of {bytes_max} bytes. Writes that would exceed \
         the quota fail: delete data, or see `quorate quota list` and `quorate quota --help`"
    );
    Some(Finding { value: quota.used_bytes, ..Finding::new(severity, message) })
}

/// Returns the highest threshold that the usage has reached: its severity and percentage.
fn fullness(used_bytes: u64, bytes_max: u64) -> Option<(Severity, u64)> {
    match used_bytes.saturating_mul(100) / bytes_max.max(1) {
        CRITICAL_PERCENT.. => Some((Severity::Critical, CRITICAL_PERCENT)),
        WARNING_PERCENT.. => Some((Severity::Warning, WARNING_PERCENT)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::fixtures::empty_state;

    use super::*;

    #[test]
    fn it_warns_at_80_percent_and_is_critical_at_95() {
        let severity = |used_bytes, bytes_max| {
            let mut quota = store_quota(&empty_state());
            (quota.used_bytes, quota.bytes_max) = (used_bytes, bytes_max);
            nearly_full("it", &quota).map(|finding| finding.severity)
        };
        let (warning, critical) = (Some(Severity::Warning), Some(Severity::Critical));
        let found = [799, 800, 949, 950, 9_000].map(|used| severity(used, Some(1_000)));
        assert_eq!(found, [None, warning, warning, critical, critical]);
        assert_eq!(severity(9_000, None), None);
    }
}
