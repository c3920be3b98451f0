//! The pages of docs/start, README.md and the calls in docs/guides/http.md, typed word for word.
//!
//! The program of docs/start/embed.md is a doc test, and `.ci/run` runs docs/start/faults.md.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};
use quorate_tests::{cluster::binary, command::finish, pages::root, story};

#[test]
fn three_nodes_run_as_typed() -> Result<()> {
    story::follow("docs/start/three-nodes.md", "Three nodes")
}

#[test]
#[ignore = "slow"]
fn three_machines_run_as_typed_and_refuse_strangers() -> Result<()> {
    if quorate_skip::missing_programs(&["python3", "bash", "unshare"]) {
        return Ok(());
    }
    let ran = finish(Command::new(root().join("tests/three-machines")).arg(binary()?))?;
    ensure!(ran.code == 0, "{}{}", ran.stdout, ran.stderr);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn partitions_are_owned_as_typed() -> Result<()> {
    let python = std::env::var_os("QUORATE_GRPC_PYTHON").map(PathBuf::from);
    let Some(programs) = python.as_deref().and_then(Path::parent) else {
        quorate_skip::dependency(
            "needs QUORATE_GRPC_PYTHON, a Python with grpcio-tools; tests/run sets it",
        );
        return Ok(());
    };
    story::follow_with_programs("docs/start/partitions.md", "Own partitions", programs)
}

#[test]
fn named_shards_are_added_and_removed_as_typed() -> Result<()> {
    story::follow("docs/guides/named-shards.md", "Add and remove shards")
}

#[test]
#[ignore = "slow"]
fn the_ingestion_service_runs_as_typed() -> Result<()> {
    if quorate_skip::missing_programs(&["python3"]) {
        return Ok(());
    }
    story::follow("docs/guides/ingestion.md", "Run it")
}

#[test]
fn a_network_is_placed_as_typed() -> Result<()> {
    story::follow("docs/dataflow/networks.md", "Place a network")
}

#[test]
#[ignore = "slow"]
fn two_gpus_are_shared_as_typed() -> Result<()> {
    story::follow("docs/guides/gpus.md", "Share two GPUs")
}

#[test]
fn grpcurl_queries_and_subscribes_as_typed() -> Result<()> {
    if quorate_skip::missing_programs(&["grpcurl", "jq", "node"]) {
        return Ok(());
    }
    story::follow("docs/start/grpc.md", "With grpcurl")
}

#[test]
fn changes_are_followed_as_typed() -> Result<()> {
    story::follow("docs/start/streams.md", "Follow changes")
}

#[test]
#[ignore = "slow"]
fn the_three_views_are_queried_as_typed() -> Result<()> {
    if quorate_skip::missing_programs(&["grpcurl", "jq", "node"]) {
        return Ok(());
    }
    story::follow("docs/dataflow/views.md", "With grpcurl")
}

#[test]
#[ignore = "slow"]
fn the_http_calls_run_as_typed() -> Result<()> {
    story::follow("docs/guides/http.md", "Calls")
}

#[test]
#[ignore = "slow"]
fn the_readme_demo_runs_as_typed() -> Result<()> {
    story::follow("README.md", "The demo")
}

mod as_a_tenant {
    use super::*;

    #[test]
    #[ignore = "slow"]
    fn three_nodes() -> Result<()> {
        story::follow_as_tenant("docs/start/three-nodes.md", "Three nodes")
    }

    #[test]
    #[ignore = "slow"]
    fn networks() -> Result<()> {
        story::follow_as_tenant("docs/dataflow/networks.md", "Place a network")
    }

    #[test]
    #[ignore = "slow"]
    fn two_gpus() -> Result<()> {
        story::follow_as_tenant("docs/guides/gpus.md", "Share two GPUs")
    }

    #[test]
    #[ignore = "slow"]
    fn grpcurl() -> Result<()> {
        if quorate_skip::missing_programs(&["grpcurl", "jq", "node"]) {
            return Ok(());
        }
        story::follow_as_tenant("docs/dataflow/views.md", "With grpcurl")
    }

    #[test]
    #[ignore = "slow"]
    fn http_calls() -> Result<()> {
        story::follow_as_tenant("docs/guides/http.md", "Calls")
    }

    #[test]
    #[ignore = "slow"]
    fn other_commands() -> Result<()> {
        story::follow_as_tenant("tests/data/tenant.md", "Other commands")
    }
}
