//! Presents errors of the client library to the user: an exit code, one line, and hints.

use quorate_client::{Code, Error, ErrorKind, internal::is_denial};
use quorate_core::{Name, cluster::setting::definition, internal::is_disk_rule};
use quorate_proto::Reason;

use crate::failure::{Exit, Failure};

/// Converts an error to a `Failure`. `endpoints` are the addresses that were tried.
pub(crate) fn explain(error: &Error, endpoints: &[String]) -> Failure {
    let exit = match error.kind() {
        ErrorKind::NotFound => Exit::NotFound,
        ErrorKind::Unavailable => Exit::Unavailable,
        ErrorKind::OutcomeUnknown => Exit::Unknown,
        _ => Exit::Rejected,
    };
    let mut failure = Failure::new(exit, line(error));
    match error.kind() {
        ErrorKind::Unavailable => {
            failure = failure.hint(format!("tried {}", endpoints.join(", "))).hint(
                "nothing was changed; `quorate status` shows which coordinators are reachable",
            );
        }
        ErrorKind::OutcomeUnknown => {
            failure = failure
                .hint(format!("tried {}", endpoints.join(", ")))
                .hint("the change may have been applied, or may still be: check before you retry");
        }
        ErrorKind::Rejected
            if error.reason().is_none() && error.code() == Code::ResourceExhausted =>
        {
            failure = failure.hint("raise the proxy's limit on the size of a request, such as nginx's client_max_body_size");
        }
        ErrorKind::Rejected if error.reason().is_none() && is_denial(error) => {
            failure = failure.hint("a proxy in front of the coordinators may have refused the call: check its access rules");
        }
        ErrorKind::Rejected if error.reason().is_none() => {
            failure = failure.hint("--endpoints must name the client addresses of coordinators: `listen.client`, by default port 7100 + member id");
        }
        _ => {}
    }
    match advice(error) {
        Some(advice) => failure.hint(advice),
        None => failure,
    }
}

/// Returns a hint for the error's reason, if there is one.
fn advice(error: &Error) -> Option<String> {
    match error.reason()? {
        Reason::Compacted => error.oldest().map(|oldest| {
            format!("the history begins at revision {oldest}: start there with --from {oldest}")
        }),
        Reason::InvalidField if error.rule().starts_with("unknown kind") => Some(
            "this kind needs a newer coordinator: upgrade the coordinators"
                .to_owned(),
        ),
        Reason::Overloaded => {
            Some("the coordinator is overloaded: try again in a moment".to_owned())
        }
        Reason::StaleEpoch => Some(
            "`quorate shards show NAME`, `quorate partition list` and `quorate allocation list` show the current owners".to_owned(),
        ),
        Reason::SessionExpired => Some("`quorate session list` shows the live sessions".to_owned()),
        Reason::LimitExceeded => raise(error.rule()),
        Reason::QuotaExceeded if is_disk_rule(error.rule()) => Some(
            "`quorate health` shows which disks are full; writes resume when there is space"
                .to_owned(),
        ),
        Reason::QuotaExceeded => Some(
            "`quorate quota list` shows the usage; `quorate quota set SIZE` changes a quota"
                .to_owned(),
        ),
        _ => None,
    }
}

/// Returns a hint on raising a limit that is given as `name = value`.
fn raise(rule: &str) -> Option<String> {
    let (name, _) = rule.split_once(" = ")?;
    if name.starts_with("limits.") {
        return Some(format!("{name} in the coordinator's configuration file sets this limit"));
    }
    let setting = definition(&Name::new(name).ok()?)?;
    Some(format!("`quorate settings set {} VALUE` changes this limit", setting.name))
}

/// Formats the message, followed by the reason code. A rejection does not name the coordinator,
/// since all would reject the request alike.
fn line(error: &Error) -> String {
    let text = match (error.kind(), error.reason()) {
        (ErrorKind::Rejected | ErrorKind::NotFound, Some(_)) => error.message().to_owned(),
        _ => error.to_string(),
    };
    match error.reason() {
        Some(reason) => format!("{text} [{reason}]", reason = reason.as_str()),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_says_where_it_is_set() {
        let setting = raise("value_bytes_max = 1048576").unwrap();
        assert!(setting.starts_with("`quorate settings set value_bytes_max VALUE`"), "{setting}");
        assert!(raise("limits.watchers_max = 2").unwrap().contains("configuration file"));
        assert_eq!(raise("at most 64 bytes"), None);
    }
}
