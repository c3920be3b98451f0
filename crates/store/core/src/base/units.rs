//! Numbers as people write them in settings and configuration. A name implies its unit.

use crate::{
    SETTINGS,
    base::{amount, duration},
};

/// Parses a size in bytes, such as `4096`, `64MiB` or `1.5 GB`.
///
/// # Errors
/// Fails with the rule for sizes.
pub fn parse_bytes(text: &str) -> Result<u64, &'static str> {
    let rule = "must be a number of bytes, such as 1048576 or 64MiB";
    amount::read("memory", text).map(|(_, bytes)| bytes).map_err(|_| rule)
}

/// Parses the value of the setting or field `name`: a duration, a size, a switch or a whole number.
///
/// # Errors
/// Fails with the rule for such values.
pub fn parse_named(name: &str, text: &str) -> Result<u64, &'static str> {
    let is_switch = SETTINGS.iter().any(|it| it.name == name && it.max <= 2);
    match text {
        _ if name.contains("_ms") => duration::millis(text, 1).ok_or(duration::RULE),
        _ if name.contains("bytes") => parse_bytes(text),
        "true" | "on" if is_switch => Ok(1),
        "false" | "off" if is_switch => Ok(0),
        _ if is_switch => text.parse().map_err(|_| "must be true or false"),
        _ => text.parse().map_err(|_| "must be a whole number"),
    }
}

#[test]
fn every_setting_takes_its_own_unit_and_no_other() {
    for setting in SETTINGS.iter() {
        let parse = |text| parse_named(setting.name, text).ok();
        assert_eq!(parse("1"), Some(1));
        assert_eq!(parse("true"), (setting.max <= 2).then_some(1), "{}", setting.name);
        assert_eq!(parse("2 MiB"), setting.name.contains("bytes").then_some(2 << 20));
    }
}
