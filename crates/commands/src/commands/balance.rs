//! `balance`: rebalances partitions across workers, or shows the plan for it.

use anyhow::Result;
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

pub(super) async fn run(context: &Context, args: Balance) -> Result<()> {
    let client = context.client()?;
    if args.dry_run {
        let plan = client.plan_balance().await.map_err(|error| context.explain(&error))?.value;
        if context.output.is_json() {
            return context.output.one("", &plan_json(&plan));
        }
        return context.output.text(&plan_text(&plan));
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
    // The balancing has succeeded even if this fails, as it does on an older cluster.
    let holds = client.list_holds(None).await.map(|it| it.value).unwrap_or_default();
    let note = match holds.iter().any(|it| ["gate", "handoff"].contains(&it.policy.as_str())) {
        true => GATE_NOTE,
        false => "",
    };
    context.output.text(&format!("{started}{}{note}", plan_text(&done.plan)))
}
