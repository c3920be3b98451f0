//! `choose`: lets one of several rival clusters serve, and the others wait.

use anyhow::Result;
use quorate_replica::restore::internal::{Prober, SilentRival, choose};
use serde::Serialize;

use super::{Context, config::load};
use crate::{args::Choose, failure::Failure, output};

#[derive(Serialize)]
struct ChosenRow {
    cluster_id: String,
    rejected_cluster_ids: Vec<String>,
}

pub(super) async fn run(context: &Context, args: Choose) -> Result<()> {
    // This command opens no data, so it does not matter where the file's `data_dir` leads.
    let any_dir = Some(".".as_ref());
    let server = args.config.as_deref().map(|file| load(file, any_dir)).transpose()?;
    let prober = Prober::of(server.as_slice());
    let prober = prober.map_err(|error| Failure::usage(format!("security: {error}")))?;

    let silent = if args.rival_stopped { SilentRival::IsStopped } else { SilentRival::MayServe };
    let chosen = choose(&prober.with_addresses(args.peer), args.cluster, silent).await;
    let chosen = chosen.map_err(|it| Failure::rejected(it.reason).hint(it.remedy))?;
    chosen.warnings.iter().for_each(|it| output::note(&format!("warning: {it}")));
    if args.rival_stopped {
        output::note(
            "warning: the chosen cluster waits only for the leases that it has seen of the stopped \
             one, and at least 10 s. Stop any holder that has taken a longer TTL there since",
        );
    }

    let row = ChosenRow {
        cluster_id: args.cluster.to_string(),
        rejected_cluster_ids: chosen.rejected.iter().map(ToString::to_string).collect(),
    };
    let line = format!(
        "cluster {} continues; the coordinators of {} wait, and keep their data",
        row.cluster_id,
        row.rejected_cluster_ids.join(" and ")
    );
    context.output.one(&line, &row)
}
