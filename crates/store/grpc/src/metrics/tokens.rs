//! The expiry and the last use of tokens.

use std::sync::Arc;

use prometheus::{
    core::{Collector, Desc},
    proto::MetricFamily,
};
use quorate_core::{Account, Token};
use quorate_replica::{
    clock::{Clock as _, SystemClock},
    security::TokenUses,
};
use quorate_storage::Published;

use super::family::{desc, float, gauge_sample, gauges};

const UNTIL: (&str, &str) =
    ("quorate_token_valid_until_seconds", "When a token expires, in seconds since 1970.");
/// Only this many tokens have series: those whose expiry is nearest.
const TOKENS_MAX: usize = 500;

/// Exports the tokens of all accounts.
pub struct TokenCollector {
    published: Arc<Published>,
    uses: Arc<TokenUses>,
    desc: Desc,
}

impl TokenCollector {
    /// Creates a collector for the accounts in this state.
    pub fn new(published: Arc<Published>, uses: Arc<TokenUses>) -> Self {
        Self { published, uses, desc: desc(UNTIL.0, UNTIL.1) }
    }
}

impl Collector for TokenCollector {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let (view, now_ms, mut tokens) = (self.published.load(), SystemClock.unix_ms(), Vec::new());
        for (name, account) in view.state.all::<Account>() {
            tokens.extend(account.tokens.iter().map(|(id, token)| (name.clone(), id, token)));
        }
        tokens.sort_by_key(|(.., token)| token.ends_ms.abs_diff(now_ms));
        let samples = |time_ms: &dyn Fn(&Token) -> u64| {
            let samples = tokens.iter().take(TOKENS_MAX).map(|(account, id, token)| {
                let labels = [("account", account.as_str()), ("token", id.as_str())];
                gauge_sample(&labels, float(time_ms(token) / 1_000))
            });
            samples.collect()
        };
        vec![
            gauges(UNTIL.0, UNTIL.1, samples(&|token| token.ends_ms)),
            gauges(
                "quorate_token_last_used_seconds",
                "When a token was last used on this coordinator, in seconds since 1970; 0: not since its start.",
                samples(&|token| self.uses.last_ms(token).unwrap_or(0)),
            ),
        ]
    }
}
