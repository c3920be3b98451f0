//! `balance`: rebalances partitions across workers, or shows the plan for it.

use anyhow::Result;
use quorate_client::Client;
use serde_json::json;

use super::Context;
use crate::{
    args::Balance,
    output::{
        plan::{plan_json, plan_text},
        text,
    },
};

const GATE_NOTE: &str = "\nMoves are in progress, and count at their targets here. New ones are cancelled while \
    the gate is closed: see `quorate partition holds`.\n";
const FAILED_NOTE: &str =
    "\nFailed loads keep some partitions where they are: see `quorate partition holds`.\n";

pub(super) async fn run(context: &Context, args: Balance) -> Result<()> {
    let client = context.client()?;
    if args.dry_run {
        let plan = client.plan_balance().await.map_err(|error| context.explain(&error))?.value;
        if context.output.is_json() {
            return context.output.one("", &plan_json(&plan));
        }
        return context.output.text(&(plan_text(&plan, context.output) + gate_note(&client).await));
    }
    let done = client.balance().await.map_err(|error| context.explain(&error))?.value;
    if context.output.is_json() {
        return context
            .output
            .one("", &json!({ "changed": done.changed, "plan": plan_json(&done.plan) }));
    }
    let started = match done.changed {
        0 if done.plan.waves.is_empty() => String::new(),
        0 => "No move was started.\n\n".to_owned(),
        changed => format!("Started to move {}.\n\n", text::count(changed.into(), "partition")),
    };
    context.output.text(&format!(
        "{started}{}{}",
        plan_text(&done.plan, context.output),
        gate_note(&client).await
    ))
}

/// Returns a remark on what the plan does not show. It is empty if that cannot be read.
async fn gate_note(client: &Client) -> &'static str {
    let holds = client.list_holds(None).await.map(|it| it.value).unwrap_or_default();
    let has = |policy: &str| holds.iter().any(|it| it.policy == policy);
    if has("gate") || has("handoff") {
        GATE_NOTE
    } else if has("failed") {
        FAILED_NOTE
    } else {
        ""
    }
}
