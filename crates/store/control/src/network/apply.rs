//! Applies a network definition, and plans again if the plan turns out stale.

use std::sync::Arc;

use quorate_core::{
    ApplyOutcome, Call, Command, Generation, Name, NetworkSpec, Rejection, Reply,
    dataflow::definition::NetworkOptions, store::rejection::Reason,
};
use quorate_platform::log;
use quorate_proto::convert::NetworkNumbers;
use quorate_replica::outcome::Committed;
use quorate_storage::View;
use tokio::time::Instant;

use super::{
    definition::plan_definition,
    planned::{Planned, plan_apply},
    size::planner_for,
};
use crate::planner::{NoPlan, PLANS_MAX, Planner};

/// The result of a successful apply: the stored network matches the description.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum AppliedNetwork {
    /// A command was committed. `numbers` describes the resulting network.
    Committed {
        /// Created or updated, or unchanged if a concurrent apply stored the same description
        /// first.
        outcome: ApplyOutcome,
        /// The command's log position and outcome.
        committed: Committed,
        /// Summary figures of the resulting network.
        numbers: NetworkNumbers,
    },
    /// The network already matched the description, so no command was proposed.
    Unchanged {
        /// The view in which it matched.
        view: Arc<View>,
        /// Summary figures of the existing network.
        numbers: NetworkNumbers,
    },
}

/// The network was not applied, or the outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyError<E> {
    /// Definitely not applied: the description breaks a rule, or concurrent changes made every plan
    /// stale.
    #[error(transparent)]
    Rejected(Rejection),
    /// Planning failed: the deadline passed, or the strategy has a bug.
    #[error(transparent)]
    NoPlan(#[from] NoPlan),
    /// A read or proposal got no response. The inner error says whether it may have been applied.
    #[error("no response: {0}")]
    Unanswered(E),
}

/// The desired state of a network, as passed to an apply.
#[derive(Debug, Clone)]
pub struct Wanted<'a> {
    /// The network's name.
    pub name: Name,
    /// The desired spec.
    pub spec: NetworkSpec,
    /// The call id, if the request may be a retry. A retry returns the original outcome.
    pub call: Option<&'a Call>,
    /// Deadline for waiting on the planner.
    pub deadline: Instant,
}

/// Applies a network: plans on the view from `read`, which must be linearizable, and passes the
/// command to `propose`. A stale plan is recomputed, up to [`PLANS_MAX`] plans in total.
///
/// # Errors
/// Fails with an [`ApplyError`]. Nothing was changed unless the error came from `propose`.
pub async fn apply_network<E, R, P>(
    planner: &Planner,
    wanted: Wanted<'_>,
    read: impl Fn() -> R,
    propose: impl Fn(Command) -> P,
) -> Result<AppliedNetwork, ApplyError<E>>
where
    R: Future<Output = Result<Arc<View>, E>>,
    P: Future<Output = Result<Committed, E>>,
{
    Ok(apply_definition(planner, wanted, None, read, propose).await?.0)
}

/// Like [`apply_network`], but replaces the options if some are given, and reports whether they changed.
pub async fn apply_definition<E, R, P>(
    planner: &Planner,
    wanted: Wanted<'_>,
    options: Option<NetworkOptions>,
    read: impl Fn() -> R,
    propose: impl Fn(Command) -> P,
) -> Result<(AppliedNetwork, bool), ApplyError<E>>
where
    R: Future<Output = Result<Arc<View>, E>>,
    P: Future<Output = Result<Committed, E>>,
{
    let Wanted { name, spec, call, deadline } = wanted;
    let mut plans = 1;
    loop {
        let view = read().await.map_err(ApplyError::Unanswered)?;
        let planner = planner_for(planner, &view.state, &name, &spec, options.as_ref());
        let plan = {
            let (view, strategies) = (view.clone(), planner.strategies());
            let (name, spec, options) = (name.clone(), spec.clone(), options.clone());
            move || match options {
                Some(options) => plan_definition(&view.state, &strategies, &name, spec, options),
                None => plan_apply(&view.state, &strategies, &name, spec),
            }
        };
        let planned = planner.ask(deadline, plan).await?;
        let (command, mut numbers) = match planned.map_err(ApplyError::Rejected)? {
            Planned::Unchanged(numbers) => {
                let outcome = call.and_then(|call| view.state.kept_reply(call)).cloned();
                let kept = outcome.as_ref().and_then(|it| effect(it.result.as_ref().ok()?));
                let Some((outcome, (done, _, options_changed))) = outcome.zip(kept) else {
                    return Ok((AppliedNetwork::Unchanged { view, numbers }, false));
                };
                let committed = Committed { term: view.term, index: view.index, outcome };
                let applied = AppliedNetwork::Committed { outcome: done, committed, numbers };
                return Ok((applied, options_changed));
            }
            Planned::Change(command, numbers) => (command, numbers),
        };
        let committed = propose(command).await.map_err(ApplyError::Unanswered)?;
        match committed.outcome.result.as_ref().map(effect) {
            Ok(Some((outcome, generation, options_changed))) => {
                numbers.generation = generation;
                let applied = AppliedNetwork::Committed { outcome, committed, numbers };
                return Ok((applied, options_changed));
            }
            Ok(None) => {
                let reply = &committed.outcome.result;
                log::error!(?reply, "the state machine replied to a different kind of command");
                let message = "the state machine replied to a different kind of command";
                let rejection = Rejection::new(Reason::PreconditionFailed, message);
                return Err(ApplyError::Rejected(rejection));
            }
            Err(stale) if stale.reason == Reason::StalePlan && plans < PLANS_MAX => {
                log::debug!(network = %name, plans, "the plan was stale, planning again");
                plans += 1;
            }
            Err(rejection) => return Err(ApplyError::Rejected(rejection.clone())),
        }
    }
}

/// Extracts an apply's effect on the spec, the resulting generation, and whether the options
/// changed.
fn effect(reply: &Reply) -> Option<(ApplyOutcome, Generation, bool)> {
    match *reply {
        Reply::ApplyNetwork { outcome, generation } => Some((outcome, generation, false)),
        Reply::DefineNetwork { outcome, generation, options_changed, .. } => {
            Some((outcome, generation, options_changed))
        }
        _ => None,
    }
}
