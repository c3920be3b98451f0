//! The calls of `PartitionService` that manage shard sets. `quorate_core` knows how a set is stored.

use quorate_core::{
    Command, EdgeEnd, EdgeId, Filter, Key, KeyRange, Kind, Name, Partition, Reason,
    RecordValue as _, Rejection, Reply, Right, SetCommand, ShardSetOptions, Stamp, State, apply,
    internal::{
        irregular_in,
        link::{LinkCommand, edges_from},
        policy::PolicyCommand,
        shard_set::{
            ShardSet, WITH_SETS, check_no_remnant, create, has_options, is_filling, options_of,
        },
        view::{Rows, View},
    },
    streams::view::{Route, RouteState},
};
use quorate_platform::task::run_blocking;
use quorate_proto::{
    ConvertError, ErrorDetails,
    convert::{
        self, Header, name_or_empty,
        needs::{amounts, read_amounts},
        optional_name,
    },
    v1,
};
use quorate_replica::{outcome::Freshness, overload::cost::READ_MAX};
use tokio::time::timeout_at;
use tonic::{Request, Status};

use super::{network::of_network, partitions::Partitions};
use crate::{
    rpc::status::{has_reason, panicked},
    service::call::{read::Extent, write::Sender},
};

type Changed = Result<v1::ChangeShardSetResponse, Status>;

impl Partitions {
    pub(super) async fn get_set(
        &self,
        request: Request<v1::GetShardSetRequest>,
    ) -> Result<v1::GetShardSetResponse, Status> {
        let (request, caller) = self.reader.open(request);
        let name = convert::name(&request.name, "name")?;
        let needs = [of_network(Right::Read, &name)];
        let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
        let state = view.state.clone();
        drop(view);

        let set = if request.without_states {
            outline(&state, &ShardSet::find(&state, &name).map_err(ErrorDetails::from)?)
        } else {
            let _turn =
                match Extent::ALL.cost(&state, &KeyRange::in_network(Kind::Partition, &name)) {
                    Some(cost) => Some(self.reader.acquire_permit(cost, &caller, &needs).await?.1),
                    None => None,
                };
            summarize(state, name).await?
        };
        Ok(v1::GetShardSetResponse { header: Some(header.into()), shard_set: Some(set) })
    }

    pub(super) async fn create_set(&self, request: Request<v1::CreateShardSetRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let wanted = match (request.named, request.count) {
            (false, count) => ShardSet::new(&request.name, count),
            (true, 0) => ShardSet::named(&request.name),
            (true, _) => return Err(ConvertError::new("count", "must be 0 for a named set").into()),
        };
        let wanted = wanted.map_err(ErrorDetails::from)?;
        let mut options = ShardSetOptions::from(request.options.unwrap_or_default());
        options.needs = read_amounts(request.needs, "needs")?;
        options.requires = request.requires;
        options.pool = optional_name(&request.pool, "pool")?;
        options.tenant = optional_name(&request.tenant, "tenant")?;
        let asked = (&wanted.name, wanted.count, &options);
        let sender = Sender::new(request.context, &asked, caller)?;

        loop {
            let needs = [of_network(Right::Admin, &wanted.name)];
            let (view, header) = self.writer.basis(&sender, &needs).await?;
            // A retry gets the outcome of its first attempt, from the log.
            let is_retry = sender.kept(&view.state).is_some();
            if !is_retry && exists(&view.state, &wanted, &options).map_err(ErrorDetails::from)? {
                let state = self.once_filled(&wanted.name, &sender).await;
                return Ok(changed(header, summarize(state, wanted.name).await?, false));
            }
            let command = create(&view.state, &wanted, &options);
            let level = view.state.level();
            drop(view);

            match self.writer.commit(command, &sender).await {
                Ok((header, _)) => return self.after(header, wanted.name, true, &sender).await,
                // Somebody else has just taken the name.
                Err(status) if has_reason(&status, quorate_proto::Reason::StalePlan) => {}
                // The command depends on the feature level, which may have just risen.
                Err(status)
                    if has_reason(&status, quorate_proto::Reason::PreconditionFailed)
                        && self.writer.newest(&sender).await?.state.level() > level => {}
                Err(status) => return Err(in_request_terms(status)),
            }
        }
    }

    pub(super) async fn update_set(&self, request: Request<v1::UpdateShardSetRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let mut options = ShardSetOptions::from(request.options.unwrap_or_default());
        options.needs = read_amounts(request.needs, "needs")?;
        options.requires = request.requires;
        options.pool = optional_name(request.pool.as_deref().unwrap_or_default(), "pool")?;
        options.drops_pool = request.pool.as_deref() == Some("");
        options.tenant = optional_name(&request.tenant, "tenant")?;
        let mut command = Command::Policy(PolicyCommand::Configure(name.clone(), options.clone()));
        let sender = Sender::new(request.context, &command, caller)?;

        // Workers call at every start, and nearly always have nothing new to say.
        if request.from_worker {
            let needs = [of_network(Right::Write, &name)];
            let (view, header) = self.writer.basis(&sender, &needs).await?;
            let set = ShardSet::find(&view.state, &name).map_err(ErrorDetails::from)?;
            match set.declaration(&view.state, options) {
                Some(declaration) => command = declaration,
                None => return Ok(changed(header, outline(&view.state, &set), false)),
            }
        }

        let (header, reply) =
            self.writer.commit(command, &sender).await.map_err(in_request_terms)?;
        self.after(header, name, has_changed(&reply), &sender).await
    }

    pub(super) async fn resize_set(&self, request: Request<v1::ResizeShardSetRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let command = Command::Policy(PolicyCommand::Resize(name.clone(), request.count));
        let sender = Sender::new(request.context, &command, caller)?;
        if !request.dry_run {
            let (header, reply) = self.writer.commit(command, &sender).await?;
            return self.after(header, name, has_changed(&reply), &sender).await;
        }

        // The command runs on a copy of the state, so a dry run is refused exactly when the resize would be.
        let needs = [of_network(Right::Admin, &name)];
        let (_, header) = self.writer.basis(&sender, &needs).await?;
        let (view, turn) = self.reader.acquire_permit(READ_MAX, &sender.caller, &needs).await?;
        let mut state = view.state.clone();
        let preview = move || {
            let _turn = turn;
            let now = Stamp::at(state.time_ms());
            let reply = apply(&mut state, now, &command).outcome.result?;
            Ok(changed(
                header,
                summary(&state, &ShardSet::find(&state, &name)?),
                has_changed(&reply),
            ))
        };
        let previewed: Result<_, Rejection> =
            run_blocking(preview).await.map_err(|_| panicked())?;
        Ok(previewed.map_err(ErrorDetails::from)?)
    }

    pub(super) async fn delete_set(&self, request: Request<v1::DeleteShardSetRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let sender = Sender::new(request.context, &("delete a shard set", &name), caller)?;
        let (view, _) = self.writer.basis(&sender, &[of_network(Right::Admin, &name)]).await?;

        // A retry finds the set gone, and gets the outcome of its first attempt.
        let mut before = v1::ShardSet { name: name.to_string(), ..Default::default() };
        if sender.kept(&view.state).is_none() {
            before = summarize(view.state.clone(), name.clone()).await?;
        }
        let command = if view.state.level() >= WITH_SETS {
            Command::Set(SetCommand::Delete(name.clone()))
        } else {
            Command::DeleteNetwork { name: name.clone() }
        };
        drop(view);
        if before.workers > 0 && !request.force {
            let message = format!(
                "shard set {name} has running workers ({}), which would lose what they have not saved",
                before.workers
            );
            let details = ErrorDetails::new(quorate_proto::Reason::PreconditionFailed, message);
            return Err(details.with_field("force", "must be set while workers run").into());
        }

        let (header, _) = self.writer.commit(command, &sender).await?;
        Ok(changed(header, before, true))
    }

    pub(super) async fn change_edge(
        &self,
        request: Request<v1::ConnectShardsRequest>,
        change: fn(EdgeId) -> LinkCommand,
    ) -> Result<v1::ConnectShardsResponse, Status> {
        let (request, caller) = self.writer.open(request);
        let id = EdgeId::new(edge_end(&request.from, "from")?, edge_end(&request.to, "to")?);
        let command = Command::Link(change(id));
        let sender = Sender::new(request.context, &command, caller)?;

        let (header, reply) = self.writer.commit(command, &sender).await?;
        Ok(v1::ConnectShardsResponse { header: Some(header.into()), changed: has_changed(&reply) })
    }

    /// Describes a set after a write. The write has succeeded, so a failure to read the set only leaves the counts out.
    async fn after(
        &self,
        header: Header,
        name: Name,
        has_changed: bool,
        sender: &Sender,
    ) -> Changed {
        let mut set = v1::ShardSet { name: name.to_string(), ..Default::default() };
        if self.reader.read(Freshness::AtLeast(header.revision), &sender.caller).await.is_ok()
            && let Ok(found) = summarize(self.once_filled(&name, sender).await, name).await
        {
            set = found;
        }
        Ok(changed(header, set, has_changed))
    }

    /// Returns the state once the leader has added all shards of a new set, or else at the caller's deadline.
    async fn once_filled(&self, name: &Name, sender: &Sender) -> State {
        let coordinator = self.reader.coordinator();
        let mut applied = coordinator.applied();
        while is_filling(&coordinator.view().state, name) {
            if !matches!(timeout_at(sender.caller.deadline, applied.changed()).await, Ok(Ok(()))) {
                break;
            }
        }
        coordinator.view().state.clone()
    }
}

/// Describes a set without visiting its shards.
fn outline(state: &State, set: &ShardSet) -> v1::ShardSet {
    let options = options_of(state, &set.name);
    let receivers = edges_from(state, &EdgeEnd::Set(set.name.clone()));
    v1::ShardSet {
        name: set.name.to_string(),
        named: set.is_named,
        count: if set.is_named { state.partitions_in(&set.name) } else { set.count },
        initial_count: set.initial_count,
        options: Some((&options).into()),
        needs: amounts(&options.needs),
        pool: name_or_empty(options.pool.as_ref()),
        tenant: name_or_empty(options.tenant.as_ref()),
        requires: options.requires,
        sends_to: receivers.map(ToString::to_string).collect(),
        workers: u32::try_from(set.running_workers(state)).unwrap_or(u32::MAX),
        ..Default::default()
    }
}

/// Describes a set, and counts its shards by the state of their routes. It reads no route of a shard that is simply served.
pub(crate) fn summary(state: &State, set: &ShardSet) -> v1::ShardSet {
    let mut summary = outline(state, set);

    // A set that is still stored as a network may have merged partitions, which no index knows.
    let examined = match state.get(&Key::set(&set.name)) {
        Some(_) => irregular_in(state, &set.name),
        None => state.all_in::<Partition>(&set.name).map(|(id, _)| id).collect(),
    };
    summary.serving = state.partitions_in(&set.name);

    let all = Filter::default();
    let rows = Rows::new(state, &all, None);
    for id in examined {
        let row = rows.get(&View::Routes.key(&Key::partition(&id)), state.revision());
        let Some(route) = row.as_ref().and_then(|row| Route::of(&row.value)) else { continue };
        summary.serving -= 1;
        let counter = match route.state {
            RouteState::Serving => &mut summary.serving,
            RouteState::Loading => &mut summary.loading,
            RouteState::Releasing => &mut summary.releasing,
            RouteState::Failed => &mut summary.failed,
            _ => &mut summary.unowned,
        };
        // Workers serve no partition that has other shards than its own.
        *counter += u32::from(route.is_named || route.shards == [route.partition.index()]);
        summary.splitting += u32::from(route.is_splitting && route.served_by == route.partition);
    }
    let owned = summary.serving + summary.loading + summary.releasing + summary.failed;
    summary.unowned = summary.unowned.max(summary.count.saturating_sub(owned));
    summary
}

/// Like [`summary`], away from the threads that renew sessions.
async fn summarize(state: State, name: Name) -> Result<v1::ShardSet, Status> {
    let set = ShardSet::find(&state, &name).map_err(ErrorDetails::from)?;
    run_blocking(move || summary(&state, &set)).await.map_err(|_| panicked())
}

/// Returns whether the set exists as requested, or has been resized since. Fails if it exists otherwise, or cannot be created yet.
fn exists(state: &State, wanted: &ShardSet, options: &ShardSetOptions) -> Result<bool, Rejection> {
    let taken = |field: &str, message: String| Rejection {
        field: field.to_owned(),
        ..Rejection::new(Reason::AlreadyExists, message)
    };
    let found = match ShardSet::find(state, &wanted.name) {
        Ok(found) => found,
        Err(missing) if missing.reason == Reason::NotFound => {
            return check_no_remnant(state, wanted).map(|()| false);
        }
        Err(other_kind) => return Err(taken("name", other_kind.message)),
    };

    let ShardSet { name, count, .. } = &found;
    if found.is_named != wanted.is_named {
        let kind = if found.is_named {
            "is named".to_owned()
        } else {
            format!("is hashed, with {count} shards")
        };
        return Err(taken("named", format!("shard set {name} exists and {kind}")));
    }
    if !wanted.count.is_multiple_of(found.initial_count) || !count.is_multiple_of(wanted.count) {
        let message = format!("shard set {name} exists with {count} shards, not {}", wanted.count);
        return Err(taken("count", message));
    }
    if !has_options(state, name, options) {
        return Err(taken(
            "options",
            format!("shard set {name} exists with other options or needs"),
        ));
    }
    Ok(true)
}

fn edge_end(text: &str, field: &str) -> Result<EdgeEnd, ConvertError> {
    let rule = "must be a shard set such as ingest, or one shard such as ingest/acme";
    EdgeEnd::parse(text).ok_or_else(|| ConvertError::new(field, rule))
}

fn changed(header: Header, set: v1::ShardSet, has_changed: bool) -> v1::ChangeShardSetResponse {
    v1::ChangeShardSetResponse {
        header: Some(header.into()),
        shard_set: Some(set),
        changed: has_changed,
    }
}

fn has_changed(reply: &Reply) -> bool {
    *reply != Reply::Changed { changed: 0 }
}

/// Names a rejected option as the request does. A network has it one level deeper.
fn in_request_terms(status: Status) -> Status {
    let Some(mut details) = ErrorDetails::from_status(&status) else { return status };
    details.field = details.field.replace("options.ownership.", "options.");
    details.message = details.message.replace("options.ownership.", "options.");
    details.into()
}
