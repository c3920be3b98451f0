//! Checks that the cluster is new enough for this library, before a client's first write or registration.
//!
//! A coordinator drops the fields of a request that it does not know, so it could apply a part of a write and report
//! success. Responses do not name a feature level, so a client asks for a coordinator's status, once.
//!
//! Reads and changes of the membership are not checked: an operator needs them to inspect, back up and upgrade an old cluster.

use std::{sync::atomic::Ordering, time::Duration};

use quorate_core::Level;
use tokio::time::{Instant, sleep};

use super::{GetStatus, MemberStatus};
use crate::{
    call::{Call, Response},
    error::{Effect, Error, ErrorKind},
};

/// The pause between two looks at a cluster that is about to raise its feature level. It doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// What a client knows about its cluster's feature level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Support {
    /// It is at least [`Level::SERVED_MIN`].
    Confirmed,
    /// The coordinator has no leader, or refuses to report its status.
    Unknown,
}

/// Asks whichever coordinator responds for its status, which has the cluster's feature level.
pub fn any_status(client: &crate::Client) -> Call<GetStatus> {
    Call::new(client, GetStatus)
}

/// Makes the call `status`, unless an earlier one has confirmed the feature level. A cluster that was just founded or restored
/// starts at a lower level, so this waits for the leader to raise it, as long as the call's timeout allows.
///
/// # Errors
/// Fails if no coordinator responds, and with the reason `LEVEL_TOO_LOW` if the coordinators need an upgrade.
pub(crate) async fn check(status: Call<GetStatus>) -> Result<Support, Error> {
    let client = status.client.clone();
    let is_confirmed = &client.link().is_level_confirmed;
    if is_confirmed.load(Ordering::Relaxed) {
        return Ok(Support::Confirmed);
    }

    let deadline = Instant::now() + status.time_limit();
    let mut pause = PAUSE_MIN;
    loop {
        let call = status.clone().timeout(deadline.saturating_duration_since(Instant::now()));
        let Response { header, value: found } = match call.await {
            Ok(response) => response,
            Err(error) if error.kind() == ErrorKind::Rejected => return Ok(Support::Unknown),
            Err(error) => return Err(error.before_write()),
        };
        if found.level_known < Level::SERVED_MIN {
            return Err(too_old(&found));
        }
        if found.leader.is_none() {
            return Ok(Support::Unknown);
        }

        if found.level >= Level::SERVED_MIN {
            let observed = client.watermark().observe(&header);
            observed.map_err(|message| Error::wrong_cluster(Effect::None, message))?;
            is_confirmed.store(true, Ordering::Relaxed);
            return Ok(Support::Confirmed);
        }

        // A call that is cut short would hide the cause behind a timeout.
        if Instant::now() + pause + PAUSE_MAX >= deadline {
            return Err(held_back(&found));
        }
        sleep(pause).await;
        pause = (2 * pause).min(PAUSE_MAX);
    }
}

fn too_old(status: &MemberStatus) -> Error {
    Error::level_too_low(format!(
        "coordinator {} has version {}, and this client needs 0.6.0 or later: upgrade the coordinators",
        status.endpoint, status.version
    ))
}

fn held_back(status: &MemberStatus) -> Error {
    Error::level_too_low(format!(
        "the cluster is at feature level {}, and this client needs {}: start all coordinators, and upgrade those that are older \
         than 0.6.0; `quorate status` shows which",
        status.level,
        Level::SERVED_MIN
    ))
}
