//! Waits until a learner has caught up, and reports its progress.

use std::time::Duration;

use anyhow::Result;
use quorate_client::{Client, Error, ErrorKind, Member};
use quorate_core::MemberId;
use quorate_proto::Reason;
use tokio::time::Instant;

use crate::{
    commands::Context,
    failure::{Exit, Failure},
    output,
};

/// The interval between promotion attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum interval between progress messages.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Promotes a learner to voter as soon as it has caught up.
pub(super) async fn until_promoted(
    context: &Context,
    client: &Client,
    id: MemberId,
) -> Result<Member> {
    let startup_timeout = context.global.startup_timeout();
    let until = Instant::now() + startup_timeout;
    let mut last_report: Option<(Instant, String)> = None;
    loop {
        let error = match client.promote_member(id).await {
            Ok(answer) => return Ok(answer.value),
            Err(error) if is_retryable(&error) => error,
            Err(error) => return Err(context.explain(&error)),
        };
        let message = error.message().to_owned();
        if Instant::now() + RETRY_INTERVAL >= until {
            let line = format!(
                "coordinator {id} did not become a voter within {startup_timeout:?}: {message}"
            );
            return Err(Failure::new(Exit::Unavailable, line)
                .hint("run the command again to continue; --timeout sets how long it waits")
                .into());
        }
        let due = |(at, before): &(Instant, String)| {
            at.elapsed() >= REPORT_INTERVAL && *before != message
        };
        if last_report.as_ref().is_none_or(due) {
            output::note(&format!("waiting: {message}"));
            last_report = Some((Instant::now(), message));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns whether a retry may succeed. Promotion is idempotent, so an unknown outcome is retried.
fn is_retryable(error: &Error) -> bool {
    error.reason() == Some(Reason::PreconditionFailed)
        || matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::OutcomeUnknown)
}
