//! The first network of docs/dataflow/workers.md, typed word for word: programs in Python and others run as processes.

use anyhow::Result;
use quorate_tests::story;

#[test]
#[ignore = "slow"]
fn the_first_network_runs_as_typed() -> Result<()> {
    if quorate_skip::missing_programs(&["python3", "jq"]) {
        return Ok(());
    }
    story::follow("docs/dataflow/workers.md", "A first network")
}
