//! The calls of `PartitionService` that add, remove and sync the shards of a named set.
//!
//! A call validates its whole list, compares it with the set, and commits only the difference. It does that in batches, since one
//! command for 100,000 names would hold up every other write, and its revision would be too large for watchers.
//!
//! Invariants:
//!
//! - An invalid name, a set that would be too large, and a sync that would remove too much are refused before the first batch.
//! - A batch of a sync applies only to the set that the list was compared with, so a concurrent change starts a new comparison.
//! - Only the last batch uses the request's sequence number. So a retry finds the call complete, or continues it.

mod difference;

use std::sync::Arc;

use quorate_core::{KeyRange, Kind, Name, Need, PartitionNeeds, Reply, Revision, Right};
use quorate_platform::task::run_blocking;
use quorate_proto::{
    ErrorDetails, Reason, WriteOutcome,
    convert::{self, Header},
    v1,
};
use quorate_replica::{outcome::Freshness, overload::cost::READ_MAX};
use quorate_storage::View;
use tonic::{Request, Status};

use self::difference::{BATCH_NAMES_MAX, Difference, Goal, Plan, Wanted, names};
use super::{network::of_network, partitions::Partitions};
use crate::{
    rpc::status::{has_reason, panicked},
    service::call::{
        caller::Caller,
        read::Extent,
        write::{Sender, wrong_reply},
    },
};

/// The bytes of a response for each name, besides its text.
const NAME_OVERHEAD_BYTES: usize = 3;

type Changed = Result<v1::ChangeShardsResponse, Status>;

/// One of the three calls.
struct Call<'a> {
    service: &'a Partitions,
    set: Name,
    wanted: Arc<Wanted>,
    sender: Sender,
    needs: [Need; 1],
    /// Whether the comparison must wait for its turn among the heavy reads.
    is_heavy: bool,
    /// What its batches have changed so far.
    done: Difference,
}

impl Partitions {
    pub(super) async fn add_names(&self, request: Request<v1::AddShardsRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let v1::AddShardsRequest { name, names, needs, requires, reset_needs, context } = request;
        let own = PartitionNeeds::try_from(v1::PartitionNeeds { needs, requires })?;
        let own = Some(own).filter(|own| reset_needs || *own != PartitionNeeds::default());
        self.call(&name, names, Goal::Add, own, context, caller).await?.run().await
    }

    pub(super) async fn remove_names(&self, request: Request<v1::RemoveShardsRequest>) -> Changed {
        let (v1::RemoveShardsRequest { name, names, context }, caller) = self.writer.open(request);
        self.call(&name, names, Goal::Remove, None, context, caller).await?.run().await
    }

    pub(super) async fn sync_names(&self, request: Request<v1::SyncShardsRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let goal = Goal::Sync { is_forced: request.force };
        let call =
            self.call(&request.name, request.names, goal, None, request.context, caller).await?;
        if request.dry_run { call.preview().await } else { call.run().await }
    }

    async fn call(
        &self,
        set: &str,
        names: Vec<String>,
        goal: Goal,
        needs: Option<PartitionNeeds>,
        context: Option<v1::WriteContext>,
        caller: Caller,
    ) -> Result<Call<'_>, Status> {
        let set = convert::name(set, "name")?;
        let partitions = KeyRange::in_network(Kind::Partition, &set);
        let is_heavy = names.len() > BATCH_NAMES_MAX
            || matches!(goal, Goal::Sync { .. })
                && Extent::ALL.cost(&self.reader.coordinator().view().state, &partitions).is_some();

        let name = set.clone();
        let parse = move || -> Result<_, Status> {
            let sender = Sender::new(context, &(&name, goal, &names, &needs), caller)?;
            Ok((Wanted::parse(&name, &names, goal, needs)?, sender))
        };
        let (wanted, sender) = run_blocking(parse).await.map_err(|_| panicked())??;

        Ok(Call {
            service: self,
            needs: [of_network(Right::Admin, &set)],
            set,
            wanted: Arc::new(wanted),
            sender,
            is_heavy,
            done: Difference::default(),
        })
    }
}

impl Call<'_> {
    async fn preview(self) -> Changed {
        let (view, header) = self.service.writer.basis(&self.sender, &self.needs).await?;
        let plan = self.plan(view).await?;
        Ok(response(header, plan.difference, plan.count))
    }

    async fn run(mut self) -> Changed {
        // Each round needs a linearizable read, which fails once the deadline has passed.
        loop {
            match self.attempt().await {
                Ok((header, count)) => return Ok(response(header, self.done, count)),
                Err(status) if has_reason(&status, Reason::StalePlan) => {}
                Err(status) => return Err(self.interrupted(status)),
            }
        }
    }

    /// Compares the list with the set, and commits the difference. Returns the size of the set afterwards.
    async fn attempt(&mut self) -> Result<(Header, u32), Status> {
        let writer = &self.service.writer;
        let (view, mut header) = writer.basis(&self.sender, &self.needs).await?;
        if let Some(kept) = self.sender.kept(&view.state) {
            let reply = kept.result.clone().map_err(ErrorDetails::from)?;
            if changed_by(&reply)? > 0 {
                self.done.append(changed_at(&view, kept.revision).unwrap_or_default());
            }
            return Ok((header, view.state.partitions_in(&self.set)));
        }

        let plan = self.plan(view).await?;
        let mut count = plan.count;
        let mut left = plan.difference.len();
        let earlier = Sender { call: None, ..self.sender.clone() };
        for (command, mut batch) in plan.into_batches(&self.set) {
            left -= batch.len();
            let sender = if left == 0 { &self.sender } else { &earlier };
            let (written, reply) = writer.commit(command, sender).await?;
            header = written;

            // A concurrent call may have added or removed some of the names first.
            let changed = changed_by(&reply)?;
            if changed == 0 {
                continue;
            }
            if changed != batch.len()
                && let Some(view) = self.view_of(header).await
            {
                batch = changed_at(&view, header.revision).unwrap_or(batch);
            }
            self.done.append(batch);
        }

        if let Some(view) = self.view_of(header).await {
            count = view.state.partitions_in(&self.set);
        }
        Ok((header, count))
    }

    /// Compares the list with `view` or a later one, and reserves the memory for the response.
    async fn plan(&self, mut view: Arc<View>) -> Result<Plan, Status> {
        let caller = &self.sender.caller;
        let mut turn = None;
        if self.is_heavy {
            drop(view);
            let permitted =
                self.service.reader.acquire_permit(READ_MAX, caller, &self.needs).await?;
            view = permitted.0;
            turn = Some(permitted.1);
        }

        let wanted = Arc::clone(&self.wanted);
        let compare = move || {
            let _turn = turn;
            wanted.plan(&view.state)
        };
        let plan =
            run_blocking(compare).await.map_err(|_| panicked())?.map_err(ErrorDetails::from)?;

        let ids = self.done.ids().chain(plan.difference.ids());
        let bytes = ids.map(|id| id.name().len() + NAME_OVERHEAD_BYTES).sum();
        caller.reserve(bytes).await?;
        Ok(plan)
    }

    /// Returns a view that has a write. The write has succeeded, so a failure to read only makes the response less exact.
    async fn view_of(&self, written: Header) -> Option<Arc<View>> {
        let freshness = Freshness::AtLeast(written.revision);
        self.service.reader.read(freshness, &self.sender.caller).await.ok()
    }

    /// Corrects an error that would claim that the call has changed nothing.
    fn interrupted(&self, status: Status) -> Status {
        let details = ErrorDetails::from_status(&status).filter(|_| self.done.len() > 0);
        let Some(mut details) = details else { return status };
        details.message = format!(
            "stopped after removing {} shards and adding {}; repeat the call to continue: {}",
            self.done.removed.len(),
            self.done.added.len() + self.done.updated.len(),
            details.message
        );
        details.with_outcome(WriteOutcome::Unknown).into()
    }
}

fn changed_by(reply: &Reply) -> Result<usize, Status> {
    match reply {
        Reply::Changed { changed } => Ok(*changed as usize),
        other => Err(wrong_reply(other)),
    }
}

/// Returns what a revision has changed, if the history has it.
fn changed_at(view: &View, revision: Revision) -> Option<Difference> {
    view.state.history().get(revision).map(|event| Difference::of(&event.changes))
}

fn response(header: Header, mut difference: Difference, count: u32) -> v1::ChangeShardsResponse {
    difference.added.sort();
    difference.removed.sort();
    difference.updated.sort();
    v1::ChangeShardsResponse {
        header: Some(header.into()),
        added: names(&difference.added),
        removed: names(&difference.removed),
        updated: names(&difference.updated),
        count,
    }
}
