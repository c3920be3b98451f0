//! Parsers for the values of command-line arguments.
//!
//! They are pure. Each error states the violated rule; clap adds the argument's name.

use std::{collections::BTreeMap, time::Duration};

use quorate_client::Consistency;
use quorate_core::{
    ClusterId, ConnectionId, Epoch, Kind, Name, PartitionId, Resources, RestoreEpoch, Revision,
    SessionId,
    base::{amount, duration, units::Unit},
    internal::expiry::TTL_MS_MAX,
};

use crate::failure::Failure;

/// Parses `linearizable`, `local` or `at-least=REV`.
pub(super) fn consistency(text: &str) -> Result<Consistency, String> {
    match text.split_once('=') {
        None if text == "linearizable" => Ok(Consistency::Linearizable),
        None if text == "local" => Ok(Consistency::Local),
        Some(("at-least", revision)) => revision
            .parse()
            .map(|revision| Consistency::AtLeast(Revision(revision)))
            .map_err(|_| "expected at-least=REVISION, such as at-least=42".to_owned()),
        _ => Err("expected linearizable, local or at-least=REV".to_owned()),
    }
}

/// Parses a non-zero duration: `500ms`, `5s`, `1m`. A bare number means seconds.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    match wait(text)? {
        Duration::ZERO => Err("must be more than 0".to_owned()),
        duration => Ok(duration),
    }
}

/// Parses the time to live of a key, which may be longer than other durations.
pub(super) fn ttl(text: &str) -> Result<Duration, String> {
    let rule = "must be whole milliseconds, with the units ms, s, m, h or d, such as 90s or 1h30m";
    match duration::millis(text, 1_000).ok_or(rule)? {
        0 => Err("must be more than 0".to_owned()),
        millis if millis > TTL_MS_MAX => Err("must be at most 100 years".to_owned()),
        millis => Ok(Duration::from_millis(millis)),
    }
}

/// Parses a duration, or `0` for no wait.
pub(super) fn wait(text: &str) -> Result<Duration, String> {
    match duration::millis(text, 1_000) {
        Some(millis) if millis <= DURATION_MS_MAX => Ok(Duration::from_millis(millis)),
        Some(_) => Err("must be at most 24h".to_owned()),
        None => Err(duration::RULE.to_owned()),
    }
}

/// The maximum duration that an argument accepts: one day.
const DURATION_MS_MAX: u64 = 24 * 60 * 60 * 1_000;

/// Parses `host:port`. A leading scheme and surrounding spaces are accepted.
pub(crate) fn endpoint(text: &str) -> Result<String, String> {
    const RULE: &str = "expected HOST:PORT, such as 127.0.0.1:7101";
    let text = text.trim();
    let bare = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
    let address = bare.unwrap_or(text).trim_end_matches('/');
    let (host, port) = address.rsplit_once(':').ok_or(RULE)?;
    if host.is_empty() || host.contains('/') {
        return Err(RULE.to_owned());
    }
    match port.parse::<u16>() {
        Ok(1..) => Ok(address.to_owned()),
        _ => Err("the port must be from 1 to 65535".to_owned()),
    }
}

/// Parses a size in bytes: `256`, `4KiB`.
pub(super) fn size<const MIN: u32, const MAX: u32>(text: &str) -> Result<u32, String> {
    let bytes = u32::try_from(Unit::Bytes.parse(text)?).ok().filter(|it| (MIN..=MAX).contains(it));
    bytes.ok_or_else(|| format!("must be from {MIN} to {MAX} bytes"))
}

/// Parses a network name.
pub(super) fn name(text: &str) -> Result<Name, String> {
    Name::new(text).map_err(|error| error.to_string())
}

/// Parses a partition's id, such as `carts/0` or `ingest/eu/acme`.
pub(super) fn partition(text: &str) -> Result<PartitionId, String> {
    let (set, own) = text
        .split_once('/')
        .ok_or("expected SET/NAME or NETWORK/NUMBER, such as ingest/acme or net/0")?;
    let set = name(set).map_err(|rule| format!("before the slash: {rule}"))?;
    PartitionId::named(set, own).map_err(|rule| format!("the name after the slash {rule}"))
}

/// Parses a connection's id, such as `net/0->net/1`.
pub(super) fn connection(text: &str) -> Result<ConnectionId, String> {
    let rule = || "expected FROM->TO in quotes, such as 'net/0->net/1'".to_owned();
    ConnectionId::parse(text).ok_or_else(rule)
}

/// Parses a session's id, such as `0.7`.
pub(super) fn session(text: &str) -> Result<SessionId, String> {
    SessionId::parse(text)
        .ok_or_else(|| "expected two numbers separated by a dot, such as 0.7".to_owned())
}

/// Parses an epoch, such as `0.7`.
pub(super) fn epoch(text: &str) -> Result<Epoch, String> {
    session(text).map(|SessionId { restore, revision }| Epoch { restore, revision })
}

/// Parses resource amounts: `cpu=4,memory=8GiB`. An empty string means no resources.
pub(super) fn resources(text: &str) -> Result<Resources, String> {
    let mut resources = BTreeMap::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (resource, amount) = amount(part)?;
        if resources.insert(resource.clone(), amount).is_some() {
            return Err(format!("{resource} is given twice"));
        }
    }
    Ok(resources.into())
}

/// Parses the amount of one resource, which may be 0: `gpu=1`.
pub(super) fn amount(text: &str) -> Result<(Name, u64), String> {
    let (name, amount) = text
        .split_once('=')
        .ok_or("expected RESOURCE=AMOUNT, such as cpu=4, cpu=0.5 or memory=8GiB")?;
    amount::read(name.trim(), amount).map_err(|error| format!("{name}: {error}"))
}

/// Collects the pairs of a flag that may be repeated. Fails if a name occurs twice, since one of its values would be ignored.
pub(super) fn distinct<V: Clone>(
    flag: &str,
    pairs: &[(impl ToString, V)],
) -> Result<BTreeMap<String, V>, Failure> {
    let mut all = BTreeMap::new();
    for (name, value) in pairs {
        let name = name.to_string();
        if all.insert(name.clone(), value.clone()).is_some() {
            return Err(Failure::usage(format!("{flag}: {name} is given twice")));
        }
    }
    Ok(all)
}

/// Parses an end of a connection between sets: `ingest` or `ingest/acme`.
pub(super) fn set_or_shard(text: &str) -> Result<String, String> {
    if text.contains('/') {
        partition(text)?;
    } else {
        name(text)?;
    }
    Ok(text.to_owned())
}

/// Parses a label: `zone=a`.
pub(super) fn label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE, such as zone=a".to_owned()),
    }
}

/// Parses a record kind.
pub(super) fn kind(text: &str) -> Result<Kind, String> {
    Kind::from_text(text).ok_or_else(|| {
        let views = quorate_core::internal::view::View::ALL.map(|view| view.kind());
        let kinds: Vec<_> = Kind::ALL.iter().chain(&views).map(|kind| kind.as_str()).collect();
        format!("expected one of {}", kinds.join(", "))
    })
}

/// Parses a revision.
pub(super) fn revision(text: &str) -> Result<Revision, String> {
    text.parse()
        .map(Revision)
        .map_err(|error| format!("a revision must be a whole number: {error}"))
}

/// Parses a cluster id as it is printed: 16 hex digits.
pub(super) fn cluster_id(text: &str) -> Result<ClusterId, String> {
    match u64::from_str_radix(text, 16).map(ClusterId) {
        Ok(id) if id.get() > 0 && id.to_string() == text => Ok(id),
        _ => Err("expected 16 hexadecimal digits in lower case".to_owned()),
    }
}

/// Parses a restore epoch.
pub(super) fn restore_epoch(text: &str) -> Result<RestoreEpoch, String> {
    text.parse()
        .map(RestoreEpoch)
        .map_err(|error| format!("a restore epoch must be a whole number: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_seconds_or_have_a_unit() {
        assert_eq!(duration("5"), Ok(Duration::from_secs(5)));
        assert_eq!(wait("0"), Ok(Duration::ZERO));
        assert_eq!(duration("5s"), Ok(Duration::from_secs(5)));
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("1.5 h"), Ok(Duration::from_secs(5_400)));
        for bad in ["", "0", "s", "-1s", "0s", "25h", "99999999999999999999s"] {
            assert!(duration(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn endpoints_are_host_and_port() {
        assert_eq!(endpoint("127.0.0.1:7101").as_deref(), Ok("127.0.0.1:7101"));
        assert_eq!(endpoint(" http://node1:7101/ ").as_deref(), Ok("node1:7101"));
        assert_eq!(endpoint("[::1]:7101").as_deref(), Ok("[::1]:7101"));
        assert_eq!(endpoint("https://node1:7101").as_deref(), Ok("node1:7101"));
        for bad in ["", "node1", ":7101", "node1:0", "node1:70000", "ftp://node1:7101", "a/b:1"] {
            assert!(endpoint(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn consistencies() {
        assert_eq!(consistency("linearizable"), Ok(Consistency::Linearizable));
        assert_eq!(consistency("local"), Ok(Consistency::Local));
        assert_eq!(consistency("at-least=7"), Ok(Consistency::AtLeast(Revision(7))));
        for bad in ["", "local=1", "at-least", "at-least=", "at-least=x", "eventual"] {
            assert!(consistency(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn cluster_ids_are_read_as_they_are_shown() {
        let id = ClusterId(0x0123_4567_89ab_cdef);
        assert_eq!(cluster_id(&id.to_string()), Ok(id));
        for bad in ["", "1", "0000000000000000", "+123456789abcdef", "0123456789abcdeg"] {
            assert!(cluster_id(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn amounts_have_units() {
        let read = |text: &str| {
            let amounts = resources(text)?;
            Ok(amounts.iter().map(|(name, amount)| format!("{name}={amount}")).collect::<Vec<_>>())
        };
        assert_eq!(read(""), Ok::<_, String>(Vec::new()));
        let expected = ["cpu_millis=4000", "gpu=1", "memory_bytes=8589934592"].map(String::from);
        assert_eq!(read("memory=8GiB,cpu=4,gpu=1"), Ok(expected.to_vec()));
        assert_eq!(
            read("cpu=0.25,memory=7"),
            Ok(vec!["cpu_millis=250".to_owned(), "memory_bytes=7".to_owned()])
        );
        assert_eq!(read("CPU=4 , Memory=8 GB"), read("cpu_millis=4000,memory_bytes=8000000000"));
        for bad in [
            "cpu",
            "cpu=",
            "cpu=-1",
            "cpu=1.2345",
            "cpu=.",
            "memory=8X",
            "a b=1",
            "x=1.5",
            "cpu=1,CPU=1",
        ] {
            assert!(read(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn labels_have_a_name() {
        assert_eq!(label("zone=a=b"), Ok(("zone".to_owned(), "a=b".to_owned())));
        assert!(label("zone").is_err() && label("=a").is_err());
    }

    #[test]
    fn kinds_are_listed_when_wrong() {
        assert_eq!(kind("network"), Ok(Kind::Network));
        assert!(kind("net").unwrap_err().contains("entry, session, worker"));
    }
}
