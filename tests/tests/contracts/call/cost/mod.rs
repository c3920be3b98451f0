//! The work of every RPC for clients, also etcd's, stays about the same when unrelated data grows tenfold.
//!
//! The calls are in `calls.txt`, whose header explains them. Work is the number of records and events that a coordinator visits,
//! during the call and in the controllers' passes right after it. That count does not see loops over a controller's own memory,
//! or over internal records such as those of the ownership policies.

mod run;
mod script;

use std::collections::BTreeSet;

use quorate_etcd_api::json::PATHS;
use quorate_testkit::internal::simulated;

use self::{
    run::{Work, grpc_path, measure},
    script::Script,
};
use crate::raw::METHODS;

/// Searches in trees take a few more steps in larger trees. Any scan of the unrelated data takes more than this.
const EXTRA_VISITS_MAX: u64 = 40;

fn grows(small: Work, large: Work) -> bool {
    large.total > small.total + EXTRA_VISITS_MAX.max(small.total / 10)
}

#[test]
fn every_rpc_has_a_counted_call() {
    let script = Script::read();
    let counted: BTreeSet<_> = script.counted().map(|call| grpc_path(&call.method)).collect();

    let own = METHODS.iter().map(|(_, method)| method.grpc_path());
    let all = own.chain(PATHS.map(|(_, path)| path.to_owned()));
    let missing: Vec<_> = all.filter(|path| !counted.contains(path)).collect();
    assert!(missing.is_empty(), "add a call to {} for each of {missing:?}", script::PATH);
}

#[tokio::test(crate = "simulated")]
#[ignore = "slow"]
async fn no_rpc_works_more_beside_ten_times_the_unrelated_data() {
    let script = Script::read();
    let small = measure(&script, 1).await;
    let large = measure(&script, 10).await;

    let mut findings = Vec::new();
    for call in script.counted() {
        let (small, large) = (small[&call.line], large[&call.line]);
        let verdict = match (grows(small, large), call.may_grow) {
            (false, false) => "",
            (false, true) => ": does not grow, although it may",
            (true, false) => ": GROWS",
            (true, true) => ": grows by its nature",
        };
        let row = format!("line {}, {}: {small} -> {large}{verdict}", call.line, call.method);
        println!("{row}");
        if grows(small, large) && !call.may_grow {
            findings.push(row);
        }
    }
    assert!(small.values().any(|work| work.total > 0), "nothing was counted");
    assert!(findings.is_empty(), "in {}:\n{}", script::PATH, findings.join("\n"));
}
