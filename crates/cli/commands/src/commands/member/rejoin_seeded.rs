//! `member rejoin` with seeds. An empty coordinator joins by itself, so this only archives the old data.
//!
//! A start does not do that for corrupt data: if most members are corrupt, their data is all that is left of the cluster.

use std::{path::PathBuf, slice};

use anyhow::{Context as _, Result};
use quorate_node::config::Config;
use quorate_replica::restore::internal::{DataDir, FOUNDING_FILE, Prober};
use serde::Serialize;

use crate::{
    args::Rejoin,
    commands::{Context, recover, serve},
    failure::{Exit, Failure},
    output,
};

#[derive(Serialize)]
struct ArchivedRow {
    set_aside: Option<PathBuf>,
}

pub(super) async fn run(context: &Context, args: &Rejoin, server: Config) -> Result<()> {
    let path = recover::absolute(&server.node.data_dir);
    recover::warn_if_root(&path);
    let dir = DataDir::lock(&path).map_err(|error| {
        Failure::rejected(format!("cannot set the data aside: {error}"))
            .hint(recover::remedy(&error))
            .hint("nothing was changed")
    })?;

    let prober = Prober::of(slice::from_ref(&server));
    let prober = prober.map_err(|error| Failure::usage(format!("security: {error}")))?;
    if !args.force && !prober.finds_quorum().await {
        let failure = Failure::new(Exit::Unavailable, "no quorum responds at the seeds, so there is no cluster to join".to_owned())
            .hint("start the other voters; if most of them have lost their data, see `quorate recover --help` or restore a backup")
            .hint("nothing was changed; --force sets the data aside anyway");
        return Err(failure.into());
    }

    // With its founding record, it could found the cluster again under its old id.
    let set_aside = dir.archive(&[FOUNDING_FILE]);
    let set_aside = set_aside.context("cannot set the data aside; run this command again")?;
    if let Some(aside) = &set_aside {
        output::note(&format!("its old data is kept in {}", aside.display()));
    }
    let options = serve::options_of(&args.config, args.data_dir.as_deref());
    let line =
        format!("start the coordinator, and it joins with a new id: quorate serve {options}");
    context.output.one(&line, &ArchivedRow { set_aside })
}
