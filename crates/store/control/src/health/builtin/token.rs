//! Tokens that are about to expire, or just have.

use std::time::{Duration, UNIX_EPOCH};

use quorate_core::{Account, Severity};
use quorate_tls::internal::utc;

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

const DAY_MS: u64 = 24 * 3_600_000;
/// `config/prometheus/alerts.yml` has the same limit.
const WARNING_MS: u64 = 14 * DAY_MS;

/// Returns one finding per token, until a day after its expiry. None is critical: a token may be meant to be short-lived.
pub(super) fn expiring(context: &HealthContext, _: &mut Ages) -> Findings {
    let (now_ms, mut findings) = (context.now_ms(), Findings::new());
    let near = now_ms.saturating_sub(DAY_MS)..now_ms.saturating_add(WARNING_MS);
    for (name, account) in context.state().all::<Account>() {
        for (id, token) in account.tokens.iter().filter(|(_, it)| near.contains(&it.ends_ms)) {
            let at = utc(UNIX_EPOCH + Duration::from_millis(token.ends_ms));
            let message = format!(
                "token {id} of account {name} is valid only until {at}: give its users a new one, then revoke it"
            );
            let value = token.ends_ms.saturating_sub(now_ms) / DAY_MS;
            findings.insert(
                format!("{name}/{id}"),
                Finding { value, ..Finding::new(Severity::Warning, message) },
            );
        }
    }
    findings
}
