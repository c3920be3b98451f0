//! Checks that the cluster is new enough for this library, before a client's first write or registration.
//!
//! A coordinator drops the fields of a request that it does not know, so it could apply a part of a write and report
//! success. Responses do not name a feature level, so a client asks for a coordinator's status, once. It asks
//! again before a write with fields of a later level, until the cluster has reached that.
//!
//! Reads and changes of the membership are not checked: an operator needs them to inspect, back up and upgrade an old cluster.

use std::{sync::atomic::Ordering, time::Duration};

use quorate_core::{Level, internal::needs::WITH_NEEDS};
use quorate_proto::{rpc::cluster, v1};
use tokio::time::{Instant, sleep};

use super::{MemberStatus, StatusCall, member_status};
use crate::{
    call::{Call, Operation, Response, Running},
    error::{Effect, Error, ErrorKind},
};

/// The pause between two looks at a cluster that is about to raise its feature level. It doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// What a client knows about its cluster's feature level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Support {
    /// It is high enough.
    Confirmed,
    /// The coordinator has no leader, or refuses to report its status.
    Unknown,
}

/// A feature level, the first release that has it, and what needs it.
#[derive(Debug, Clone, Copy)]
struct Requirement {
    level: Level,
    version: &'static str,
    user: &'static str,
}

/// Asks whichever coordinator responds for its status, which has the cluster's feature level.
pub fn any_status(client: &crate::Client) -> StatusCall {
    Call::probe(client, cluster::Status(v1::StatusRequest {})).decode(member_status)
}

/// Returns the feature level that the cluster had when this client last checked it. It may have risen since.
#[must_use]
pub fn confirmed_level(client: &crate::Client) -> Level {
    Level::new(client.link().confirmed_level.load(Ordering::Relaxed))
}

/// Runs a call. If it uses a `feature` that a coordinator of 0.6.0 would drop from the request, the cluster is checked first.
pub(crate) fn run_with<O: Operation, T: Send + 'static>(
    feature: Option<&'static str>,
    call: Call<O, T>,
) -> Running<T> {
    let Some(feature) = feature else { return call.run() };
    let call = call.started_now();
    let status = call.step(any_status(&call.client));
    Box::pin(async move {
        check_for(status, Requirement { level: WITH_NEEDS, version: "0.7.0", user: feature })
            .await?;
        call.run().await
    })
}

/// Checks the cluster for what every write needs. See [`check_for`].
pub(crate) async fn check(status: StatusCall) -> Result<Support, Error> {
    check_for(
        status,
        Requirement { level: Level::SERVED_MIN, version: "0.6.0", user: "this client" },
    )
    .await
}

/// Makes the call `status`, unless an earlier one has confirmed the feature level. A cluster that was just founded or restored
/// starts at a lower level, so this waits for the leader to raise it, as long as the call's timeout allows.
///
/// # Errors
/// Fails if no coordinator responds, and with the reason `LEVEL_TOO_LOW` if the coordinators need an upgrade.
async fn check_for(status: StatusCall, required: Requirement) -> Result<Support, Error> {
    let client = status.client.clone();
    if confirmed_level(&client) >= required.level {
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
        if found.level_known < required.level {
            return Err(too_old(&found, required));
        }
        if found.leader.is_none() {
            return Ok(Support::Unknown);
        }

        if found.level >= required.level {
            let observed = client.watermark().observe(&header);
            observed.map_err(|message| Error::wrong_cluster(Effect::None, message))?;
            client.link().confirmed_level.fetch_max(found.level.get(), Ordering::Relaxed);
            return Ok(Support::Confirmed);
        }

        // A call that is cut short would hide the cause behind a timeout.
        if Instant::now() + pause + PAUSE_MAX >= deadline {
            return Err(held_back(&found, required));
        }
        sleep(pause).await;
        pause = (2 * pause).min(PAUSE_MAX);
    }
}

fn too_old(status: &MemberStatus, required: Requirement) -> Error {
    Error::level_too_low(format!(
        "coordinator {} has version {}, and {} needs {} or later: upgrade the coordinators",
        status.endpoint, status.version, required.user, required.version
    ))
}

fn held_back(status: &MemberStatus, required: Requirement) -> Error {
    Error::level_too_low(format!(
        "the cluster is at feature level {}, and {} needs {}: start all coordinators, and upgrade those that are older \
         than {}; `quorate status` shows which",
        status.level, required.user, required.level, required.version
    ))
}
