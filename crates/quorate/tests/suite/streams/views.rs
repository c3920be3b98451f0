//! Live tables of views.

use std::time::Duration;

use futures::FutureExt as _;
use quorate::views::{LiveTable, Route, RouteState};
use quorate_core::fixtures::{chain, name};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon, until},
};
use tokio::time::sleep;

use crate::connect;

fn served(routes: &LiveTable<Route>) -> usize {
    routes.rows().iter().filter(|it| it.state == RouteState::Serving && !it.is_splitting).count()
}

#[tokio::test(crate = "simulated")]
async fn a_new_shard_is_routed_to_its_parent_until_that_has_split() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let mut routes = client.follow_routes("s").await.unwrap();
    let set = || client.shards("s", 4).resizable();
    let load = async |_, _| sleep(Duration::from_secs(1)).map(Ok).await;
    let _copy =
        set().with_state::<(), _, _>(load, async |_, _| Ok(())).serve_at("a:1").await.unwrap();
    until("all are served", async || served(&routes) == 4).await;

    let mut has_used_parent = false;
    let checking = async {
        while served(&routes) < 16 {
            routes.changed().await.unwrap();
            let rows = routes.rows();
            let of_key = routes.of_key("cart/17").unwrap();
            for route in rows.iter().filter(|it| it.served_by != it.partition) {
                let parent = routes.get(&format!("s/{}", route.partition.index() % 4)).unwrap();
                assert_eq!(
                    (&route.served_by, route.state, &route.owner),
                    (&parent.partition, parent.state, &parent.owner)
                );
                has_used_parent |= route.state == RouteState::Serving;
            }

            let list = client.list_routes(Some(&name("s"))).at_revision(routes.revision());
            let listed = list.clone().await.unwrap().value;
            assert!(listed.len() == rows.len() && rows.iter().all(|it| listed.contains(it)));
            assert_eq!(list.of_key("cart/17").await.unwrap().value, [(*of_key).clone()]);
        }
    };
    let resizing = async { client.shards("s", 16).resize().await.unwrap() };
    tokio::join!(resizing, soon("all have split", checking));

    assert!(has_used_parent);
    assert_eq!(
        routes.of_key("cart/17").unwrap().shards,
        [set().router().await.unwrap().shard_of("cart/17")]
    );
}

#[tokio::test(crate = "simulated")]
async fn a_table_reports_an_outage_and_drops_the_rows_whose_deletion_was_compacted() {
    let cluster = SimCluster::serving(3).await;
    let operator = connect(&cluster);
    let mut spec = chain("n", 3).spec;
    spec.policy.strategy = name("round-robin");
    operator.apply_network(&name("n"), spec).await.unwrap();
    let program = cluster.program();
    let paths = program.run(program.connect().follow_paths(None)).await.unwrap();

    program.isolate();
    until("the outage is reported", async || paths.problem()).await;
    operator.delete_network(&name("n")).await.unwrap();
    operator.put_setting(&name("history_bytes_max"), "0").await.unwrap();
    operator.put("k", "v").await.unwrap();
    assert_eq!(paths.len(), 2);

    program.heal();
    until("the table is current", async || paths.is_empty() && paths.problem().is_none()).await;
}
