//! The calls that this coordinator keeps denying. Pure: the caller passes the time.
//!
//! A client that retries in the background has no caller to fail, and may be unable to write a report. So the coordinator
//! notices it, whatever its language or release.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use quorate_core::AccountName;
use tokio::time::Instant;

/// Denials that are further apart are unrelated.
const GAP_MAX: Duration = Duration::from_secs(10);
/// A run that is shorter, or has fewer denials, may be a person or a change of roles in progress.
const LASTING_MIN: Duration = Duration::from_secs(10);
const COUNT_MIN: u32 = 8;
/// Further runs are not tracked until others have ended.
const ACCOUNTS_MAX: usize = 1_000;
const ACCOUNT_RUNS_MAX: usize = 16;

/// The runs of equal denials, by account and message.
#[derive(Debug, Default)]
pub struct Denials(Mutex<BTreeMap<AccountName, BTreeMap<String, Run>>>);

#[derive(Debug)]
struct Run {
    first: Instant,
    last: Instant,
    count: u32,
}

impl Denials {
    /// Records the denial of an authenticated caller.
    pub fn note(&self, account: &AccountName, message: &str, now: Instant) {
        let mut accounts = self.0.lock();
        if accounts.len() >= ACCOUNTS_MAX && !accounts.contains_key(account) {
            return;
        }

        let runs = accounts.entry(account.clone()).or_default();
        runs.retain(|_, run| run.is_ongoing(now));
        if let Some(run) = runs.get_mut(message) {
            run.last = now;
            run.count = run.count.saturating_add(1);
        } else if runs.len() < ACCOUNT_RUNS_MAX {
            runs.insert(message.to_owned(), Run { first: now, last: now, count: 1 });
        }
    }

    /// Returns the messages of the denials that persist, the newest run first. Forgets those that have ended.
    pub fn lasting(&self, now: Instant) -> Vec<String> {
        let mut accounts = self.0.lock();
        accounts.retain(|_, runs| {
            runs.retain(|_, run| run.is_ongoing(now));
            !runs.is_empty()
        });

        let is_lasting = |run: &Run| run.count >= COUNT_MIN && run.last - run.first >= LASTING_MIN;
        let mut runs: Vec<_> =
            accounts.values().flatten().filter(|(_, run)| is_lasting(run)).collect();
        runs.sort_by_key(|(_, run)| std::cmp::Reverse(run.first));
        runs.into_iter().map(|(message, _)| message.clone()).collect()
    }
}

impl Run {
    fn is_ongoing(&self, now: Instant) -> bool {
        now <= self.last + GAP_MAX
    }
}

#[test]
fn only_a_repeated_denial_lasts_and_no_account_hides_another() {
    let denials = Denials::default();
    let start = Instant::now();
    let [noisy, stuck] = ["noisy", "stuck"].map(|it| AccountName::new(it).unwrap());
    (0..100).for_each(|_| denials.note(&noisy, "a burst", start));
    for second in 0..=10 {
        let now = start + Duration::from_secs(second);
        assert!(denials.lasting(now).is_empty());
        (0..100).for_each(|key| denials.note(&noisy, &format!("{second} {key}"), now));
        denials.note(&stuck, "retried", now);
    }
    assert_eq!(denials.lasting(start + LASTING_MIN), ["retried"]);
    assert!(denials.lasting(start + LASTING_MIN + 2 * GAP_MAX).is_empty());
    assert!(denials.0.lock().is_empty());
}
