//! `/livez` and `/readyz`, with etcd's names of checks and its options `verbose` and `exclude`.

use axum::http::{StatusCode, Uri};

use super::Shown;
use crate::service::is_serving;

/// Responds to a probe, or to one of its checks. Returns `None` for any other path.
#[must_use]
pub fn probe(shown: &Shown, uri: &Uri) -> Option<(StatusCode, String)> {
    let path = uri.path().strip_prefix('/')?;
    let (name, only) = path.split_once('/').map_or((path, None), |it| (it.0, Some(it.1)));
    let coordinator = shown.coordinator.get();
    let mut checks = match name {
        // A restart does not help a coordinator that is still loading.
        "livez" => vec![("serializable_read", true)],
        "readyz" => vec![
            ("serializable_read", coordinator.is_some()),
            ("linearizable_read", coordinator.is_some_and(is_serving)),
        ],
        _ => return None,
    };
    checks.retain(|(check, _)| only.is_none_or(|it| it == *check));
    if checks.is_empty() {
        return None;
    }
    let options = || {
        let all = uri.query().unwrap_or_default().split('&');
        all.map(|it| it.split_once('=').unwrap_or((it, "")))
    };
    checks.retain(|(check, _)| !options().any(|it| it == ("exclude", *check)));
    let lines = checks.iter().map(|(check, passes)| match passes {
        true => format!("[+]{check} ok\n"),
        false => format!("[-]{check} failed\n"),
    });
    let lines: String = lines.collect();
    Some(match checks.iter().all(|(_, passes)| *passes) {
        false => (StatusCode::SERVICE_UNAVAILABLE, lines),
        true if options().any(|it| it.0 == "verbose") => (StatusCode::OK, lines + "ok\n"),
        true => (StatusCode::OK, "ok\n".to_owned()),
    })
}
