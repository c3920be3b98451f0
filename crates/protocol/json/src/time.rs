//! Times in JSON.

use std::time::Duration;

use time::OffsetDateTime;

/// The calendar repeats every 400 years. `time` ends with the year 9999, so it gets only the remainder.
const ERA_MS: u64 = 146_097 * 86_400_000;

/// Formats a Unix time as RFC 3339 in UTC, with milliseconds.
#[must_use]
pub fn rfc3339(unix_ms: u64) -> String {
    let at = OffsetDateTime::UNIX_EPOCH + Duration::from_millis(unix_ms % ERA_MS);
    let year = unix_ms / ERA_MS * 400 + u64::from(at.year().unsigned_abs());
    let (month, day) = (u8::from(at.month()), at.day());
    let (hour, minute, second, millis) = at.to_hms_milli();
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_calendar() {
        for (ms, expected) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_709_251_199_000, "2024-02-29T23:59:59.000Z"),
            (1_735_689_600_123, "2025-01-01T00:00:00.123Z"),
            (4_102_444_800_000, "2100-01-01T00:00:00.000Z"),
            (ERA_MS - 1, "2369-12-31T23:59:59.999Z"),
            (ERA_MS, "2370-01-01T00:00:00.000Z"),
            (u64::MAX, "584556019-04-03T14:25:51.615Z"),
        ] {
            assert_eq!(rfc3339(ms), expected);
        }
    }
}
