//! Which failures are retried, how often, and how long the server asks to wait (RFC 9110, section 10.2.3). No IO.

use std::{
    num::NonZeroU32,
    ops::RangeInclusive,
    time::{Duration, SystemTime},
};

use http::{
    StatusCode,
    header::{DATE, HeaderMap, RETRY_AFTER},
};
use serde::Deserialize;

use crate::RequestOptions;

/// Default attempt limit for status 409, which may be permanent, or may mean that an earlier
/// attempt with the same idempotency key is still running.
const CONFLICT_ATTEMPTS: u32 = 5;
/// The cap on `Retry-After`, so that a mistaken value cannot stop delivery for days.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);

/// A failed POST, with its retry policy.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub struct PostError {
    pub(crate) why: String,
    /// The attempt limit for this failure, or `None` if unlimited.
    pub(crate) attempts_max: Option<u32>,
    pub(crate) retry_after: Option<Duration>,
}

impl PostError {
    /// Returns whether to send the body again. `rejections` starts at zero for each body, and
    /// counts only the failures that have an attempt limit, so that an outage does not use up those
    /// attempts.
    pub fn should_retry(&self, rejections: &mut u32) -> bool {
        self.attempts_max.is_none_or(|max| {
            *rejections = rejections.saturating_add(1);
            *rejections < max
        })
    }

    /// Returns the delay that the server requested with `Retry-After`, capped at ten minutes.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        self.retry_after
    }

    pub(crate) fn transient(why: impl ToString) -> Self {
        Self { why: why.to_string(), attempts_max: None, retry_after: None }
    }

    pub(crate) fn permanent(why: impl ToString) -> Self {
        Self { attempts_max: Some(1), ..Self::transient(why) }
    }
}

/// A status code such as `404`, or a class such as `"5xx"`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "WrittenStatus")]
pub(crate) struct Statuses(RangeInclusive<u16>);

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a status such as 404, or a class such as \"5xx\"")]
enum WrittenStatus {
    Code(u16),
    Class(String),
}

impl TryFrom<WrittenStatus> for Statuses {
    type Error = &'static str;

    fn try_from(written: WrittenStatus) -> Result<Self, Self::Error> {
        match written {
            WrittenStatus::Code(code @ 300..=599) => Ok(Self(code..=code)),
            WrittenStatus::Class(class) if class == "3xx" => Ok(Self(300..=399)),
            WrittenStatus::Class(class) if class == "4xx" => Ok(Self(400..=499)),
            WrittenStatus::Class(class) if class == "5xx" => Ok(Self(500..=599)),
            _ => Err("expected a status from 300 to 599, \"3xx\", \"4xx\" or \"5xx\""),
        }
    }
}

/// Returns the attempt limit for a body that gets `status`, or `None` if unlimited.
pub(crate) fn attempts_max(options: &RequestOptions, status: StatusCode) -> Option<u32> {
    let code = status.as_u16();
    let is_transient = match &options.retry_statuses {
        Some(list) => list.iter().any(|statuses| statuses.0.contains(&code)),
        None => matches!(code, 401 | 403 | 408 | 429 | 500..=599),
    };
    let conflicts = options.conflict_attempts.map_or(CONFLICT_ATTEMPTS, NonZeroU32::get);
    (!is_transient).then_some(if status == StatusCode::CONFLICT { conflicts } else { 1 })
}

/// Reads `Retry-After`. A date counts from the response's `Date`, because the server's clock may differ from ours.
pub(crate) fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    let seconds = match text(RETRY_AFTER)?.parse::<f64>() {
        Ok(seconds) => seconds,
        Err(_) => date(RETRY_AFTER)?.duration_since(date(DATE).unwrap_or(now)).ok()?.as_secs_f64(),
    };
    (seconds > 0.0).then(|| Duration::from_secs_f64(seconds.min(RETRY_AFTER_MAX.as_secs_f64())))
}
