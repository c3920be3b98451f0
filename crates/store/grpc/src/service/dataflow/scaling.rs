//! On-demand scaling of a network: planned and, unless it is a dry run, committed.

use std::sync::Arc;

use quorate_control::{
    controller::scaler::{self, ScalePlan},
    planner::PLANS_MAX,
};
use quorate_core::{Key, KeyRange, Name, Need, Reply, Right, store::rejection::Reason::StalePlan};
use quorate_platform::log;
use quorate_proto::{ErrorDetails, Reason, convert::header::Header};
use quorate_replica::header;
use quorate_storage::View;
use tokio::time::Instant;
use tonic::Status;

use crate::{
    rpc::status,
    service::{
        call::write::{Sender, wrong_reply},
        registry::network::{Networks, refuse_set},
    },
};

impl Networks {
    /// Scales a network, planning again if the plan is stale. Also returns how many processes
    /// changed.
    pub(crate) async fn scale_now(
        &self,
        name: &Name,
        sender: &Sender,
    ) -> Result<(Header, ScalePlan, u32), Status> {
        let mut plans = 1;
        loop {
            let needs = [Need::new(Right::Admin, KeyRange::Single(Key::network(name)))];
            let (view, header) = self.writer.basis(sender, &needs).await?;
            let kept = sender.kept(&view.state).cloned();
            let mut planned = match self.plan_scale_now(view, name, sender.caller.deadline).await {
                // This is a retry, and the network may have been deleted since.
                Err(_) if kept.is_some() => ScalePlan::default(),
                planned => planned?,
            };
            let (header, result) = match (kept, planned.command.take()) {
                (Some(outcome), _) => (header, outcome.result),
                (None, None) => return Ok((header, planned, 0)),
                (None, Some(command)) => {
                    let committed = self.writer.propose(command, sender).await?;
                    let header = header::of_write(self.writer.coordinator().store(), &committed);
                    (header, committed.outcome.result)
                }
            };
            match result {
                Ok(Reply::Changed { changed }) => return Ok((header, planned, changed)),
                Ok(reply) => return Err(wrong_reply(&reply)),
                Err(stale) if stale.reason == StalePlan && plans < PLANS_MAX => plans += 1,
                Err(rejection) => return Err(ErrorDetails::from(rejection).into()),
            }
        }
    }

    /// Plans the scaling without committing it.
    pub(crate) async fn plan_scale_now(
        &self,
        view: Arc<View>,
        name: &Name,
        deadline: Instant,
    ) -> Result<ScalePlan, Status> {
        refuse_set(&view.state, name)?;
        let (planner, asked) = (self.reader.coordinator().planner(), name.clone());
        let plan = move || scaler::plan_now(&view.state, &asked);
        let planned = planner.ask(deadline, plan).await.map_err(status::plan)?;
        let planned = planned.map_err(|error| {
            log::error!(network = %name, %error, "a network cannot be scaled");
            Status::internal(error)
        })?;
        let missing = || {
            let message = format!("there is no network {name}");
            ErrorDetails::new(Reason::NotFound, message)
                .with_field("name", "must be an existing network")
        };
        Ok(planned.ok_or_else(missing)?)
    }
}
