//! The read path shared by all services.

use std::sync::Arc;

use quorate_control::coordinator::Coordinator;
use quorate_core::{KeyRange, Need, State, internal::needed_range};
use quorate_proto::{
    ConvertError,
    convert::{Consistency, Header},
    v1,
};
use quorate_replica::{
    config::Limits,
    header,
    outcome::Freshness,
    overload::{Flow, cost},
};
use quorate_storage::View;
use tonic::{Request, Status};

use super::caller::Caller;
use crate::{
    metrics::{Resource, Shedding},
    rpc::{
        scans::{SCAN_AGAIN, Scans, Turn},
        status,
        trace::Stage,
    },
    service::Context,
};

/// Upper bounds on the records that a range read returns and visits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Extent {
    pub(crate) returned: usize,
    pub(crate) visited: usize,
}

impl Extent {
    /// Every record is returned.
    pub(crate) const ALL: Self = Self { returned: usize::MAX, visited: usize::MAX };

    /// No record is read.
    pub(crate) const NONE: Self = Self { returned: 0, visited: 0 };

    /// Returns the extent of one page of `limit` records. 0 means no limit.
    pub(crate) fn page(limit: u32) -> Self {
        let records = if limit == 0 { usize::MAX } else { limit as usize };
        Self { returned: records, visited: records }
    }

    /// Estimates the cost of reading this much of a range. Returns `None` if the read is light.
    pub(crate) fn cost(self, state: &State, range: &KeyRange) -> Option<u64> {
        cost::heavy_read(state, range, self.returned, self.visited)
    }
}

/// Reads on behalf of clients.
#[derive(Clone)]
pub struct Reader {
    coordinator: Coordinator,
    limits: Limits,
    scans: Scans,
    shedding: Shedding,
}

impl Reader {
    pub(crate) fn new(context: &Context, scans: Scans) -> Self {
        Self {
            coordinator: context.coordinator.clone(),
            limits: context.config.limits.clone(),
            scans,
            shedding: context.metrics.shedding.clone(),
        }
    }

    pub(crate) fn coordinator(&self) -> &Coordinator {
        &self.coordinator
    }

    pub(crate) fn response_bytes_max(&self) -> usize {
        self.limits.response_bytes_max
    }

    /// Splits a request into its message and its caller.
    pub fn open<M>(&self, request: Request<M>) -> (M, Caller) {
        Caller::open(request, &self.limits)
    }

    /// Returns a view of the requested freshness and its response header, after checking the
    /// caller's permissions for `needs`.
    pub(crate) async fn view(
        &self,
        options: Option<v1::ReadOptions>,
        caller: &Caller,
        needs: &[Need],
    ) -> Result<(Arc<View>, Header), Status> {
        let freshness = freshness(options).map_err(|error| error.within("read"))?;
        let view = self.view_at(freshness, caller, needs).await?;
        let header = header::of_view(self.coordinator.member_id(), &view);
        Ok((view, header))
    }

    /// Like `view`, without the header.
    pub async fn view_at(
        &self,
        freshness: Freshness,
        caller: &Caller,
        needs: &[Need],
    ) -> Result<Arc<View>, Status> {
        caller.trace.touch(|| needs.iter().find_map(needed_range).cloned());
        let view = self.read(freshness, caller).await?;

        if let Err(refused) = caller.identity.check(&view.state, needs) {
            if freshness == Freshness::Linearizable {
                return Err(refused);
            }
            // The permission may have been granted after this view.
            let newest = Box::pin(self.read(Freshness::Linearizable, caller)).await?;
            caller.identity.check(&newest.state, needs)?;
        }
        Ok(view)
    }

    /// Like `Reader::view`, without the permission check, so it also serves a caller whose
    /// account does not exist.
    pub async fn unchecked_view(
        &self,
        options: Option<v1::ReadOptions>,
        caller: &Caller,
    ) -> Result<(Arc<View>, Header), Status> {
        let freshness = freshness(options).map_err(|error| error.within("read"))?;
        let view = self.read(freshness, caller).await?;
        let header = header::of_view(self.coordinator.member_id(), &view);
        Ok((view, header))
    }

    /// Waits for a scan permit for a heavy read, and returns it with the latest view.
    pub async fn acquire_permit(
        &self,
        cost: u64,
        Caller { identity, deadline, trace, .. }: &Caller,
        needs: &[Need],
    ) -> Result<(Arc<View>, Turn), Status> {
        let flow = identity.flow().unwrap_or(Flow::INTERNAL);
        trace.enter(Stage::Queue);
        let Some(turn) = self.scans.turn(flow, cost, *deadline).await else {
            return Err(self.shedding.refuse(Resource::ReadQueue, identity, SCAN_AGAIN));
        };
        trace.enter(Stage::Work);
        let view = self.coordinator.view();
        identity.check(&view.state, needs)?;
        Ok((view, turn))
    }

    /// Reserves memory for a write's reply. Each range has a record limit, where 0 means unlimited.
    pub async fn reserve_reply(
        &self,
        ranges: &[(KeyRange, u64)],
        caller: &Caller,
    ) -> Result<(), Status> {
        if ranges.is_empty() {
            return Ok(());
        }
        let bytes = cost::reply_bytes(&self.coordinator.view().state, ranges);
        caller.reserve(bytes).await
    }

    /// Returns a view of the given freshness, without a permission check.
    pub async fn read(&self, freshness: Freshness, caller: &Caller) -> Result<Arc<View>, Status> {
        caller.trace.enter(Stage::Quorum);
        let view = self.coordinator.store().read(freshness, caller.deadline).await;
        caller.trace.enter(Stage::Work);
        view.map_err(|unanswered| status::read(&unanswered))
    }
}

fn freshness(options: Option<v1::ReadOptions>) -> Result<Freshness, ConvertError> {
    Ok(match options.map_or(Ok(Consistency::default()), TryInto::try_into)? {
        Consistency::Linearizable => Freshness::Linearizable,
        Consistency::AtLeast(revision) => Freshness::AtLeast(revision),
        Consistency::Local => Freshness::Local,
    })
}
