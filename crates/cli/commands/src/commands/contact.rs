//! Lets a command that follows the cluster outlast an outage.
//!
//! Until the first response, an unreachable cluster is an error, because the address may be wrong. After it, the command
//! reports on standard error when an outage begins and ends, and keeps trying. A rejection always ends the command.

use std::time::Duration;

use quorate_client::Error;
use tokio::time::sleep;

use crate::output::note;

/// The pause after a failure, in case that it came at once.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Whether the cluster responds to a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Contact {
    /// It has never responded.
    #[default]
    Untried,
    Established,
    /// It has stopped responding, and the user was told.
    Lost,
}

impl Contact {
    /// Repeats a read for as long as an outage lasts. Cancel safe if `read` is.
    ///
    /// # Errors
    /// Fails if the read is rejected, or if the cluster is unavailable and has never responded.
    pub(super) async fn retry<T>(
        &mut self,
        mut read: impl AsyncFnMut() -> Result<T, Error>,
    ) -> Result<T, Error> {
        loop {
            let error = match read().await {
                Ok(value) => {
                    if *self == Self::Lost {
                        note("the cluster is available again");
                    }
                    *self = Self::Established;
                    return Ok(value);
                }
                Err(error) => error,
            };
            if *self == Self::Untried || !error.is_retryable() {
                return Err(error);
            }

            if *self == Self::Established {
                note(&format!("warning: lost contact with the cluster; retrying: {error}"));
                *self = Self::Lost;
            }
            sleep(RETRY_AFTER).await;
        }
    }
}
