//! Finds the revision at which a watch from [`Start::Now`](crate::Start::Now) begins: that of the moment of its call.
//!
//! The call cannot wait for a response, and by the time of one the cluster may have applied later writes. So the start is
//! the highest revision that provably existed before the call:
//!
//! - the client had seen it, or
//! - the coordinator in this process had applied it, or
//! - a coordinator's timeline says that it was applied longer ago than the call.
//!
//! ```text
//! client       ------- call ------------------------------- response -->   elapsed: from the call to the response
//! coordinator  -- r7 ------------ r8 ------- timeline --------------->     age of r7 > elapsed, so the start is r7
//! ```
//!
//! Only durations are compared, so the time of day does not matter. Invariant: every uncertainty, such as the response's
//! latency, the rates of the clocks or a gap in the timeline, makes the start earlier and never later.

use std::time::Duration;

use futures::FutureExt as _;
use quorate_core::Revision;
use quorate_platform::task::inherit;
use quorate_proto::{
    convert::{Header, ResumeToken},
    rpc::store,
    v1,
};
use tokio::task::JoinHandle;

use crate::{
    call::{Call, Response, direct, in_flight::InFlight},
    client::Client,
    error::Error,
    internal::has_seen_cluster,
};

/// The rates of two clocks may differ by 1%, as for sessions.
const DRIFT_DIVISOR: u32 = 100;

/// The start of a watch, while it is being found.
#[derive(Debug)]
pub(super) struct Now {
    moment: Moment,
    known: Option<ResumeToken>,
    /// Asks right after the call, while the timeline is precise. Nothing waits for it, since its runtime may be idle.
    early: Option<JoinHandle<Result<ResumeToken, Error>>>,
    asking: InFlight<Result<ResumeToken, Error>>,
}

/// What the client knew at the call.
#[derive(Debug, Clone, Copy)]
struct Moment {
    /// The reading of the client's clock, which keeps running while the machine is suspended.
    time: Duration,
    /// `None` if the cluster had never responded.
    seen: Option<Revision>,
}

impl Now {
    /// Notes the present moment. Needs no runtime.
    pub(super) fn new(client: &Client) -> Self {
        let seen = has_seen_cluster(client).then(|| client.seen_revision());
        let moment = Moment { time: client.config().clock.now(), seen };
        let known = direct::header(client).map(|header| moment.start(header, header.revision));

        let mut early = None;
        if known.is_none()
            && let Some(runtime) = client.link().embedding.runtime()
        {
            early = Some(runtime.spawn(inherit(moment.ask(client.clone()))));
        }
        Self { moment, known, early, asking: InFlight::none() }
    }

    /// Returns the position after which the watch begins. Cancel safe.
    pub(super) async fn find(&mut self, client: &Client) -> Result<ResumeToken, Error> {
        if let Some(early) = self.early.take() {
            early.abort();
            if let Some(Ok(Ok(start))) = early.now_or_never() {
                self.known = Some(start);
            }
        }
        match self.known {
            Some(start) => Ok(start),
            None => self.asking.resume_or(|| self.moment.ask(client.clone())).await,
        }
    }
}

impl Drop for Now {
    fn drop(&mut self) {
        if let Some(early) = &self.early {
            early.abort();
        }
    }
}

impl Moment {
    async fn ask(self, client: Client) -> Result<ResumeToken, Error> {
        // The read is linearizable, so that no lagging coordinator responds.
        let call = Call::read(&client, store::Timeline(Default::default()));
        let Response { header, value: timeline } =
            call.decode(|response| Ok(response.revisions)).await?;
        let elapsed = client.config().clock.now().saturating_sub(self.time);
        Ok(self.start(header, applied_before(&timeline, elapsed)))
    }

    /// Returns the start, given a revision that existed at this moment.
    fn start(self, header: Header, existed: Revision) -> ResumeToken {
        let Header { cluster_id, restore_epoch, .. } = header;
        let revision = existed.max(self.seen.unwrap_or_default());
        ResumeToken { cluster_id, restore_epoch, revision }
    }
}

/// Returns the last revision that was certainly applied more than `elapsed` ago, or 0.
fn applied_before(timeline: &[v1::AppliedRevision], elapsed: Duration) -> Revision {
    let elapsed_max = elapsed.saturating_add(elapsed / DRIFT_DIVISOR);
    let last = timeline.iter().rfind(|applied| Duration::from_micros(applied.age_us) > elapsed_max);
    last.map_or(Revision(0), |applied| Revision(applied.revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_counts_as_earlier_only_if_no_drift_of_the_clocks_explains_its_age() {
        let timeline = [(3, 2_000), (5, 1_010), (6, 0)]
            .map(|(revision, age_us)| v1::AppliedRevision { revision, age_us });
        for (elapsed_us, expected) in [(0, 5), (999, 5), (1_000, 3), (2_000, 0)] {
            let found = applied_before(&timeline, Duration::from_micros(elapsed_us));
            assert_eq!(found, Revision(expected), "{elapsed_us}");
        }
    }
}
