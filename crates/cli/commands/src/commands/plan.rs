//! Read-only commands that show plans and explain the current partitioning and placement.

use anyhow::Result;
use quorate_client::{Consistency, FoundPartition, internal::preview_loss};
use quorate_core::{ApplyOutcome, Filter, Name, PartitionId, PartitionState};
use serde_json::json;

use super::{Context, decisions, network, policies::hold_rows, shards, unlimited};
use crate::{
    args::{NetworkGraph, NetworkPlan},
    failure::Failure,
    output::{
        graph::{Places, dot, svg},
        plan::{
            explanation_json, explanation_text, network_explained_text, network_json, network_text,
            plan_json, plan_text,
        },
        policies::holds_text,
        status::Reported,
        text::count,
    },
};

/// Runs `network plan`, a dry run of `network apply`.
pub(super) async fn plan_network(context: &Context, args: NetworkPlan) -> Result<()> {
    let (name, definition) = network::read(args.apply)?;
    let workers = args.workers.map(|file| network::read_workers(&file)).transpose()?;
    let supposed = workers.clone().unwrap_or_default();
    let client = context.client()?;
    shards::refuse_as_network(context, &client, &name).await?;
    let call = client.plan_definition(&name, definition.clone(), supposed);
    let planned = call.await.map_err(|error| context.explain(&error))?.value;
    match workers {
        Some(workers) => {
            let workers = workers.into_iter().map(|worker| (worker.name, worker.capacity));
            unlimited::warn(&definition.spec, &workers.collect::<Vec<_>>());
        }
        None => unlimited::warn_of_cluster(context, &definition.spec).await,
    }
    let holds = hold_rows(context, client.list_holds(Some(&name)).await)?;
    let outcome = planned.plan.outcome.as_str();
    let row = network::row(planned.numbers);
    if context.output.is_json() {
        let mut value = json!(row);
        network::merge(
            &mut value,
            json!({ "outcome": outcome, "options_changed": planned.options_changed, "holds": holds }),
        );
        network::merge(&mut value, network_json(&planned.plan));
        return context.output.one("", &value);
    }
    let would = match planned.plan.outcome {
        ApplyOutcome::Unchanged if planned.options_changed => "get new options".to_owned(),
        ApplyOutcome::Updated if planned.options_changed => {
            "be updated, with new options".to_owned()
        }
        ApplyOutcome::Unchanged => "not change".to_owned(),
        _ => format!("be {outcome}"),
    };
    let head = format!(
        "Network {} would {would}: {} processes in {} partitions, {} connections; {} of {} bytes/s \
         cross partitions.\n",
        row.name, row.processes, row.partitions, row.connections, row.cut_rate, row.total_rate
    );
    context.output.text(&format!(
        "{head}\n{}{}",
        network_text(&planned.plan, context.output),
        holds_text(&holds)
    ))
}

/// Runs `network explain`: shows how a network is partitioned, and the leader's recent decisions.
pub(super) async fn explain_network(context: &Context, name: &Name) -> Result<()> {
    let client = context.client()?;
    let found = client.get_network(name).await.map_err(|error| context.explain(&error))?;
    let at = Consistency::AtLeast(found.revision());
    let (row, network) = (network::row(found.value.numbers), found.value.network.value);
    let call = client.list_partitions(Some(name)).consistency(at);
    let partitions = call.await.map_err(|error| context.explain(&error))?.value;
    let (places, loads) = (places(&partitions), loads(&partitions));
    let filter = Filter { network: Some(name.clone()), ..Filter::default() };
    let decisions = decisions::recent(context, &client, filter).await?;
    if context.output.is_json() {
        let mut value = json!(row);
        let explained = crate::output::plan::network_explained_json(&network.spec, &places, &loads);
        network::merge(&mut value, explained);
        network::merge(&mut value, json!({ "decisions": decisions }));
        return context.output.one("", &value);
    }
    let explained = network_explained_text(&row, &network.spec, &places, &loads);
    context.output.text(&(explained + &decisions::text(&decisions)))
}

/// Runs `network graph`: prints a network as DOT or SVG.
pub(super) async fn graph(context: &Context, args: NetworkGraph) -> Result<()> {
    let NetworkGraph { name, svg: as_picture, .. } = args;
    let client = context.client()?;
    let found = client.get_network(&name).await.map_err(|error| context.explain(&error))?;
    let at = Consistency::AtLeast(found.revision());
    let call = client.list_partitions(Some(&name)).consistency(at);
    let partitions = call.await.map_err(|error| context.explain(&error))?.value;
    let (spec, places) = (&found.value.network.value.spec, places(&partitions));
    let drawing = if as_picture { svg(&name, spec, &places) } else { dot(&name, spec, &places) };
    context.output.text(&drawing)
}

/// Iterates over the partitions that are not marked as deleted.
fn alive(partitions: &[FoundPartition]) -> impl Iterator<Item = &FoundPartition> {
    partitions.iter().filter(|(_, found)| found.value.state != PartitionState::Deleted)
}

fn places(partitions: &[FoundPartition]) -> Places {
    let places = alive(partitions).flat_map(|(id, found)| {
        found.value.processes.iter().map(|process| (process.id.clone(), id.index()))
    });
    places.collect()
}

/// Returns the load of each live partition, in parts per million.
fn loads(partitions: &[FoundPartition]) -> Vec<(PartitionId, u64)> {
    alive(partitions).map(|(id, found)| (id.clone(), found.value.load_ppm)).collect()
}

/// Runs `partition explain`: shows why a partition is placed where it is.
pub(super) async fn explain_partition(
    context: &Context,
    id: &PartitionId,
    only: Option<&Name>,
) -> Result<()> {
    let client = context.client()?;
    let call = client.explain_partition(id, only);
    let explained = call.await.map_err(|error| context.explain(&error))?.value;
    let is_there = only.filter(|only| explained.worker.as_ref() == Some(only));
    if let Some(only) = is_there.filter(|_| !context.output.is_json()) {
        return context.output.text(&format!("Partition {id} is on worker {only}.\n"));
    }
    let filter = Filter { partition: Some(id.clone()), ..Filter::default() };
    let decisions = decisions::recent(context, &client, filter).await?;
    let mut holds = hold_rows(context, client.holds_of(id).await)?;
    let routes = client.list_routes(None).of_partition(id).await;
    let routes = routes.map_err(|error| context.explain(&error))?.value;
    let reported = Reported::new(routes.first());
    if context.output.is_json() {
        let mut value = explanation_json(&explained);
        network::merge(&mut value, json!(reported));
        network::merge(&mut value, json!({ "decisions": decisions, "holds": holds }));
        return context.output.one("", &value);
    }
    let status = reported.remark().map(|it| format!("\nStatus: {it}\n")).unwrap_or_default();
    // `worker` is the next owner, if the partition has a target.
    let has_owner = routes.first().is_none_or(|it| it.owner.is_some() && it.served_by == *id);
    let owner = explained.leaving.as_ref().or(explained.worker.as_ref()).filter(|_| has_owner);
    let text = explanation_text(&explained, owner, &holds);
    if let Some(reason) = &explained.reason {
        holds.retain(|hold| !hold.says(&reason.text));
    }
    let text = text + &status + &holds_text(&holds);
    context.output.text(&(text + &decisions::text(&decisions)))
}

/// Runs `worker what-if-lost`: shows the plan for the loss of workers. With `check`, a partition at risk is an error.
pub(super) async fn what_if_lost(context: &Context, names: Vec<Name>, check: bool) -> Result<()> {
    let client = context.client()?;
    let previewed = preview_loss(&client, names).await;
    let (plan, risks) = previewed.map_err(|error| context.explain(&error))?;
    if context.output.is_json() {
        let (mut value, rows) = (
            plan_json(&plan),
            risks.iter().map(|(id, reason)| json!({ "partition": id, "reason": reason })),
        );
        network::merge(&mut value, json!({ "risks": rows.collect::<Vec<_>>() }));
        context.output.one("", &value)?;
    } else {
        let lines: Vec<_> =
            risks.iter().map(|(id, reason)| format!("  {id}: {reason}\n")).collect();
        let heading = if lines.is_empty() { "" } else { "\nAt risk:\n" };
        context.output.text(&format!(
            "{}{heading}{}",
            plan_text(&plan, context.output),
            lines.concat()
        ))?;
    }
    match risks.first().filter(|_| check) {
        None => Ok(()),
        Some((id, reason)) => Err(Failure::rejected(format!(
            "{} at risk; {id}: {reason}",
            count(risks.len() as u64, "partition")
        ))
        .into()),
    }
}
