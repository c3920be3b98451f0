//! Definitions on clusters below feature level 8, where the spec and the options take separate calls.
//!
//! Invariants: the fallback starts only if the atomic call was certainly not applied, and it stores every
//! option, including those that the coordinators do not know.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Name, NetworkSpec, Record, internal::validate_options};
use tokio::time::{Instant, sleep};

use super::flow_options::NotApplied;
use crate::{
    AppliedNetwork, Call, Code, Error, PlannedNetwork, Reason, Response, WriteOutcome,
    call::Operation,
    dataflow::definition::{
        AppliedDefinition, ApplyDefinition, GetDefinition, NetworkDefinition, NetworkOptions,
        PlanDefinition, PlannedDefinition, ShardCount, options_key,
    },
};

/// The leader tries to raise the level every second.
const LEVEL_WAIT: Duration = Duration::from_secs(5);

impl Call<ApplyDefinition> {
    /// Makes the call. If the cluster is too old for it, does a dry run, writes the options and then applies
    /// the spec, each with the call's timeout. That is not atomic: see [`AppliedDefinition::atomic`].
    ///
    /// # Errors
    /// Fails if the cluster is unavailable or rejects the definition.
    pub async fn or_in_steps(self) -> Result<Response<AppliedDefinition>, NotApplied> {
        match once_level_allows(&self.operation.definition.options, || self.clone()).await {
            Err(error) if is_too_old(&error) => {}
            result => return Ok(result?),
        }
        validate(&self.operation.definition.options, &self.operation.definition.spec)?;
        self.in_steps().await
    }

    pub(super) async fn in_steps(self) -> Result<Response<AppliedDefinition>, NotApplied> {
        let (client, ApplyDefinition { name, definition, .. }) = (&self.client, &self.operation);
        let (before, after) = (self.read_entry(name).await?, entry(&definition.options));
        let options_changed = before != after;
        if options_changed {
            // A dry run needs permission to read workers, which applying does not.
            let dry_run = self.step(client.plan_network(name, definition.spec.clone(), vec![]));
            if let Err(error) = dry_run.await
                && error.code() != Code::PermissionDenied
            {
                return Err(error.into());
            }
            self.write_entry(name, after).await?;
        }
        match self.step(client.apply_network(name, definition.spec.clone())).await {
            Ok(Response { header, value: AppliedNetwork { outcome, network } }) => {
                let (atomic, is_pending, warning) = (!options_changed, false, None);
                let value = AppliedDefinition {
                    outcome,
                    network,
                    options_changed,
                    atomic,
                    is_pending,
                    warning,
                };
                Ok(Response { header, value })
            }
            Err(error) if options_changed && error.outcome() == WriteOutcome::NotApplied => {
                Err(NotApplied { error, options_stay: self.write_entry(name, before).await.err() })
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn write_entry(&self, name: &Name, value: Option<Bytes>) -> Result<(), Error> {
        match value {
            Some(value) => self.step(self.client.put(options_key(name), value)).await.map(drop),
            None => self.step(self.client.delete(options_key(name))).await.map(drop),
        }
    }
}

impl Call<GetDefinition> {
    /// Makes the call. If the coordinator is too old for it, reads the spec and the options separately.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable, the network does not exist, or its options entry is
    /// invalid.
    pub async fn or_in_steps(self) -> Result<Response<NetworkDefinition>, Error> {
        match self.clone().await {
            Err(error) if is_too_old(&error) => {}
            result => return result,
        }
        let name = &self.operation.name;
        let Response { header, value } = self.step(self.client.get_network(name)).await?;
        let options = decode(name, self.read_entry(name).await?)?;
        let value = NetworkDefinition::new(value.network.value.spec.clone(), options);
        Ok(Response { header, value })
    }
}

impl Call<PlanDefinition> {
    /// Makes the call. If the coordinator is too old for it, plans the spec and checks the options locally.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable or would reject the definition.
    pub async fn or_in_steps(self) -> Result<Response<PlannedDefinition>, Error> {
        match once_level_allows(&self.operation.options, || self.clone()).await {
            Err(error) if is_too_old(&error) => {}
            result => return result,
        }
        let PlanDefinition { network, options } = &self.operation;
        validate(options, &network.spec)?;
        let Response { header, value } =
            self.step(Call::new(&self.client, network.clone())).await?;
        let PlannedNetwork { plan, numbers } = value;
        let options_changed = self.read_entry(&network.name).await? != entry(options);
        Ok(Response { header, value: PlannedDefinition { plan, numbers, options_changed } })
    }
}

impl<O: Operation> Call<O> {
    async fn read_entry(&self, name: &Name) -> Result<Option<Bytes>, Error> {
        let found = self.step(self.client.get(options_key(name))).await?.value;
        Ok(found.and_then(|found| value_of(&found.value)))
    }
}

pub(super) fn value_of(record: &Record) -> Option<Bytes> {
    match record {
        Record::Entry(entry) => Some(entry.value.clone()),
        _ => None,
    }
}

/// Encodes the options entry. Returns `None` for default options, which are not stored.
pub(super) fn entry(options: &NetworkOptions) -> Option<Bytes> {
    (*options != NetworkOptions::default()).then(|| options.encode().into())
}

pub(super) fn decode(name: &Name, entry: Option<Bytes>) -> Result<NetworkOptions, Error> {
    let Some(value) = entry else { return Ok(NetworkOptions::default()) };
    NetworkOptions::decode(&value)
        .map_err(|error| Error::invalid(options_key(name), error.to_string()))
}

/// Makes a call. Shards and ownership options have no fallback, so a call with them waits for a new or just upgraded cluster to raise its level.
async fn once_level_allows<T, F>(options: &NetworkOptions, call: impl Fn() -> F) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    let deadline = Instant::now() + LEVEL_WAIT;
    let has_no_fallback =
        first_sharded(options).is_some() || options.ownership != Default::default();
    let may_wait = || has_no_fallback && Instant::now() < deadline;
    loop {
        match call().await {
            Err(error) if error.reason() == Some(Reason::LevelTooLow) && may_wait() => {}
            result => return result,
        }
        sleep(LEVEL_WAIT / 25).await;
    }
}

fn first_sharded(options: &NetworkOptions) -> Option<&Name> {
    let mut processes = options.processes.iter();
    processes.find(|(_, it)| it.shards != ShardCount::default()).map(|(id, _)| id)
}

fn validate(options: &NetworkOptions, spec: &NetworkSpec) -> Result<(), Error> {
    validate_options(options, spec).map_err(|broken| Error::invalid(broken.field, broken.rule))?;
    // An older coordinator would store the option and ignore it.
    if options.ownership != Default::default() {
        let rule =
            "requires feature level 9: upgrade all coordinators; `quorate status` shows which";
        return Err(Error::invalid("options.ownership", rule));
    }
    let Some(id) = first_sharded(options) else { return Ok(()) };
    let rule = "requires feature level 8: upgrade all coordinators; `quorate status` shows which";
    Err(Error::invalid(format!("options.processes.{id}.shards"), rule))
}

fn is_too_old(error: &Error) -> bool {
    error.outcome() == WriteOutcome::NotApplied
        && (error.code() == Code::Unimplemented || error.reason() == Some(Reason::LevelTooLow))
}
