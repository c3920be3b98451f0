//! Applying a network, with another plan when the first one came too late.

use std::sync::Arc;

use quorate_core::{
    ApplyOutcome, Call, Command, Generation, Name, NetworkSpec, Rejection, Reply,
    definition::NetworkOptions, rejection::Reason,
};
use quorate_proto::convert::NetworkNumbers;
use quorate_storage::View;
use tokio::time::Instant;

use super::{
    definition::plan_definition,
    planned::{Planned, plan_apply},
};
use crate::{
    outcome::Committed,
    planner::{NoPlan, PLANS_MAX, Planner},
};

/// A network that is now stored as it was described.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum AppliedNetwork {
    /// By a command; the numbers are of the network that it made.
    Committed {
        /// Created or updated; unchanged if somebody else applied the same in the meantime.
        outcome: ApplyOutcome,
        /// Where it was committed.
        committed: Committed,
        /// The network.
        numbers: NetworkNumbers,
    },
    /// It was so before, in this view.
    Unchanged {
        /// Where it was seen.
        view: Arc<View>,
        /// The network.
        numbers: NetworkNumbers,
    },
}

/// A network was not applied, or it is not known whether it was.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyError<E> {
    /// It never will be: it breaks a rule, or others changed it each time while it was planned.
    #[error(transparent)]
    Rejected(Rejection),
    /// It was not planned: there was no time for it, or the strategy has a bug.
    #[error(transparent)]
    NoPlan(#[from] NoPlan),
    /// No answer to a read or a proposal; that error says what became of it.
    #[error("no response: {0}")]
    Unanswered(E),
}

/// A network as somebody wants it.
#[derive(Debug, Clone)]
pub struct Wanted<'a> {
    /// Its name.
    pub name: Name,
    /// What it should be.
    pub spec: NetworkSpec,
    /// The request, if it may be a repeat: what came of it then is the answer.
    pub call: Option<&'a Call>,
    /// Until when it may wait to be planned.
    pub deadline: Instant,
}

/// Applies a network: plans on what `read` gives, which must be linearizable, and hands the
/// command to `propose`. When the plan is stale, plans again; at most [`PLANS_MAX`] times.
///
/// # Errors
/// [`ApplyError`]. Nothing was changed unless it came from `propose`.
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
pub(crate) async fn apply_definition<E, R, P>(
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
                tracing::error!(?reply, "the state machine replied to a different kind of command");
                let message = "the state machine replied to a different kind of command";
                let rejection = Rejection::new(Reason::PreconditionFailed, message);
                return Err(ApplyError::Rejected(rejection));
            }
            Err(stale) if stale.reason == Reason::StalePlan && plans < PLANS_MAX => {
                tracing::debug!(network = %name, plans, "the plan was stale, planning again");
                plans += 1;
            }
            Err(rejection) => return Err(ApplyError::Rejected(rejection.clone())),
        }
    }
}

/// What an apply did to the spec, the resulting generation, and whether the options changed.
fn effect(reply: &Reply) -> Option<(ApplyOutcome, Generation, bool)> {
    match *reply {
        Reply::ApplyNetwork { outcome, generation } => Some((outcome, generation, false)),
        Reply::DefineNetwork { outcome, generation, options_changed, .. } => {
            Some((outcome, generation, options_changed))
        }
        _ => None,
    }
}
