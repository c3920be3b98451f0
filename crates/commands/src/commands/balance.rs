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
    context.output.text(&format!("{started}{}", plan_text(&done.plan)))
}
