//! Applies a network for a client: directly, or as a pending definition that the leader deploys.

use quorate_control::network::{
    AppliedNetwork, ApplyError, Wanted, apply_definition,
    deployment::{self, Route},
    planned_numbers, planner_for, pool_warning, summary,
};
use quorate_core::{
    ApplyOutcome, Key, Name, Network, RecordValue as _, Reply, Revision, Right,
    internal::{
        changes_options,
        deployment::{Deployment, PendingDefinition, find, pending_key},
    },
};
use quorate_proto::{
    ErrorDetails, Reason,
    convert::{NetworkNumbers, network::apply_network_response},
    v1,
};
use quorate_replica::{header, outcome::Freshness};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::{
    rpc::status,
    service::{
        call::write::Sender,
        registry::network::{Networks, missing, of_network, refuse_set},
    },
};

/// The result of an apply, for both `NetworkService` and `DefinitionService`.
pub(crate) struct Applied {
    pub(crate) response: v1::ApplyNetworkResponse,
    pub(crate) options_changed: bool,
    pub(crate) is_pending: bool,
    pub(crate) warning: Option<String>,
}

/// The predicted result of a pending definition.
struct Expected {
    outcome: ApplyOutcome,
    numbers: NetworkNumbers,
    options_changed: bool,
}

impl Networks {
    /// Applies a definition. With `waits`, waits up to 80% of the time left to the deadline for a
    /// drain, before reporting the definition as pending.
    pub(crate) async fn deploy(
        &self,
        name: Name,
        wanted: PendingDefinition,
        waits: bool,
        sender: &Sender,
    ) -> Result<Applied, Status> {
        let (view, _) = self.writer.basis(sender, &[of_network(Right::Admin, &name)]).await?;
        // A library of 0.6.0 changes the options of a set by applying the set's own network.
        let stored =
            view.state.get(&Key::network(&name)).and_then(|record| Network::of(&record.value));
        if sender.kept(&view.state).is_none()
            && stored.is_none_or(|network| network.spec != wanted.spec)
        {
            refuse_set(&view.state, &name)?;
        }

        let (coordinator, deadline) = (self.writer.coordinator(), sender.caller.deadline);
        let wait_until =
            Instant::now() + deadline.saturating_duration_since(Instant::now()) * 4 / 5;
        // A retry takes the route of its first attempt.
        let was_pending =
            sender.kept(&view.state).map(|it| matches!(it.result, Ok(Reply::Transaction(_))));
        let decide = {
            let (view, strategies, name) =
                (view.clone(), coordinator.planner().strategies(), name.clone());
            let wanted = wanted.clone();
            move || {
                let route = match was_pending {
                    Some(true) => Route::Pending(None),
                    Some(false) => Route::Now(None),
                    None => deployment::route(&view.state, &name, &wanted)?,
                };
                let Route::Pending(command) = route else { return Ok((route, None)) };
                let options = wanted.options.as_ref();
                let changed =
                    options.map(|it| changes_options(&view.state, &name, &wanted.spec, it));
                let options_changed = changed.transpose()? == Some(true);
                let current = summary(&view.state, &name).map(|it| it.generation);
                let numbers =
                    planned_numbers(deployment::plan(&view.state, &strategies, &name, wanted)?);
                let is_same = current == Some(numbers.generation) && was_pending.is_none();
                let outcome = if is_same { ApplyOutcome::Unchanged } else { ApplyOutcome::Updated };
                Ok((Route::Pending(command), Some(Expected { outcome, numbers, options_changed })))
            }
        };
        let options = wanted.options.as_ref();
        let planner = planner_for(coordinator.planner(), &view.state, &name, &wanted.spec, options);
        let decided = planner.ask(deadline, decide).await.map_err(status::plan)?;
        let decided = decided.map_err(|it: quorate_core::Rejection| ErrorDetails::from(it))?;
        let of_pool = pool_warning(&view.state, &name, &wanted.spec, wanted.options.as_ref());
        let (accepted, expected) = match decided {
            (Route::Pending(Some(command)), Some(expected)) => {
                (self.writer.commit(command, sender).await?.0.revision, expected)
            }
            (_, Some(expected)) => (view.state.revision(), expected),
            (Route::Now(warning), None) => {
                let warning = warning.into_iter().chain(of_pool).reduce(|a, b| format!("{a}; {b}"));
                return self.apply_now(name, wanted, warning, sender).await;
            }
            (Route::Pending(_), None) => unreachable!("a pending definition is planned"),
        };
        drop(view);
        let limits = (waits.then_some(wait_until), deadline);
        Ok(Applied {
            warning: of_pool,
            ..self.await_switch(&name, accepted, expected, limits).await?
        })
    }

    async fn await_switch(
        &self,
        name: &Name,
        accepted: Revision,
        Expected { outcome, numbers, options_changed }: Expected,
        (wait_until, deadline): (Option<Instant>, Instant),
    ) -> Result<Applied, Status> {
        let coordinator = self.writer.coordinator();
        // The command may have been committed through another member.
        let freshness = Freshness::AtLeast(accepted);
        let view = coordinator.read(freshness, wait_until.unwrap_or(deadline)).await;
        let (mut applied, mut is_pending) = (coordinator.applied(), true);
        while view.is_ok() {
            is_pending = find(&coordinator.view().state, pending_key(name))
                .is_some_and(|it| it.modified <= accepted);
            let Some(wait_until) = wait_until.filter(|it| is_pending && Instant::now() < *it)
            else {
                break;
            };
            if matches!(timeout_at(wait_until, applied.changed()).await, Ok(Err(_))) {
                break;
            }
        }
        let view = coordinator.view();
        let mut header = header::of_view(coordinator.member_id(), &view);
        header.revision = header.revision.max(accepted);
        let failure = |message| Err(ErrorDetails::new(Reason::PreconditionFailed, message).into());
        let numbers = match deployment::deployment(&view.state, name) {
            _ if is_pending => numbers,
            Some((Deployment::Failed(why), _)) => {
                return failure(format!("network {name} was not changed: {why}"));
            }
            Some(_) => {
                return failure(format!("a later apply of network {name} has replaced this one"));
            }
            None => summary(&view.state, name).ok_or_else(|| missing(name))?,
        };
        let response = apply_network_response(header, outcome, &numbers);
        Ok(Applied { response, options_changed, is_pending, warning: None })
    }

    async fn apply_now(
        &self,
        name: Name,
        PendingDefinition { spec, options, .. }: PendingDefinition,
        warning: Option<String>,
        sender: &Sender,
    ) -> Result<Applied, Status> {
        let needs = [of_network(Right::Admin, &name)];
        let read = async || self.writer.basis(sender, &needs).await.map(|(view, _)| view);
        let propose = async |command| self.writer.propose(command, sender).await;
        let coordinator = self.writer.coordinator();
        let wanted =
            Wanted { name, spec, call: sender.call.as_ref(), deadline: sender.caller.deadline };
        let applied = apply_definition(coordinator.planner(), wanted, options, read, propose).await;
        let (applied, options_changed) = applied.map_err(|error| match error {
            ApplyError::Rejected(rejection) => ErrorDetails::from(rejection).into(),
            ApplyError::NoPlan(no_plan) => status::plan(no_plan),
            ApplyError::Unanswered(status) => status,
            other => Status::internal(other.to_string()),
        })?;
        let response = match applied {
            AppliedNetwork::Committed { outcome, committed, numbers } => apply_network_response(
                header::of_write(coordinator.store(), &committed),
                outcome,
                &numbers,
            ),
            AppliedNetwork::Unchanged { view, numbers } => {
                let header = header::of_view(coordinator.member_id(), &view);
                apply_network_response(header, ApplyOutcome::Unchanged, &numbers)
            }
            _ => return Err(Status::internal("unknown result of an apply")),
        };
        Ok(Applied { response, options_changed, is_pending: false, warning })
    }
}
