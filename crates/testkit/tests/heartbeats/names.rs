//! Runs one seed with a named set. Its names change all the time, while the operator disturbs workers and coordinators.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate::{Route, Router};
use quorate_core::{Partition, PartitionId};

use crate::{
    copy::Copy,
    editor::Editor,
    operator::Operator,
    role::Role,
    world::{NAMES, SET, Verdict, World, address, partition},
};

const ACTIONS: u32 = 20;
/// Longer than the interval of the balancer.
const REST: Duration = Duration::from_secs(6);

pub(crate) async fn run(world: World) -> Verdict {
    world.set_calm(true);
    let mut operator = Operator::new(&world).await;
    let editor = Editor::new(&world, operator.cluster.program());
    editor.create().await;
    let router = operator.client.named_shards(SET).router().await.unwrap();
    operator.start_workers();
    for name in ["library0", "library1"] {
        let role = Role::plain(SET, name);
        operator.copies.push(Copy::start(&world, operator.cluster.program(), role));
    }
    operator.check_calm_changes(&editor).await;
    // Faults would only obscure what went wrong without them.
    if world.has_findings() {
        return world.verdict();
    }

    world.set_calm(false);
    let editing = tokio::spawn(editor.run());
    for _ in 0..ACTIONS {
        operator.watch(world.millis(0..1_500)).await;
        match world.draw(0..3) {
            0 => operator.disturb_copy().await,
            _ => operator.act().await,
        }
        operator.replace_gone_workers();
    }

    world.set_calm(true);
    operator.expect("the last change is acknowledged", |_| editing.is_finished()).await;
    let editor = editing.await.unwrap();
    operator.expect_service(&router).await;

    // The loads show what the removed names have lost.
    editor.sync(&NAMES.map(str::to_owned).into()).await;
    operator.expect_service(&router).await;
    operator.finish().await
}

impl Operator {
    /// In an even fleet, a name comes and goes, and no other gets a new token or is loaded again.
    async fn check_calm_changes(&mut self, editor: &Editor) {
        let mut names: BTreeSet<String> = NAMES.map(str::to_owned).into();
        let extra = names.take(&*self.world.draw_partition().name()).into_iter().collect();
        self.watch(Duration::from_secs(1)).await;
        editor.add(&names).await;
        self.watch(REST).await;
        let tokens = self.tokens();
        let loads = self.world.ledger().loads();

        editor.add(&extra).await;
        self.watch(REST).await;
        editor.remove(&extra).await;
        self.watch(REST).await;
        let new_loads = self.world.ledger().loads() - loads;
        if tokens.len() != names.len() || self.tokens() != tokens || new_loads != 1 {
            let text = format!("{new_loads} loads, and {:?} after {tokens:?}", self.tokens());
            self.world.violation("another name is disturbed", &text);
        }
    }

    async fn expect_service(&mut self, router: &Router) {
        let acknowledged: BTreeSet<_> = self.world.names().iter().map(|it| partition(it)).collect();
        self.expect("exactly the acknowledged names are served, and routed", |operator| {
            let state = operator.state();
            let stored = state.all::<Partition>().map(|(id, _)| id);
            stored.collect::<BTreeSet<_>>() == acknowledged
                && operator.tokens().keys().eq(&acknowledged)
                && operator.agrees(router, "")
                && operator.copies.iter().all(|copy| {
                    copy.router().is_some_and(|router| operator.agrees(&router, copy.role.name))
                })
        })
        .await;
    }

    /// Returns whether the router of the worker `own` leads each name to the worker that uses it, and other names nowhere.
    fn agrees(&self, router: &Router, own: &str) -> bool {
        let uses = self.uses();
        NAMES.into_iter().all(|name| {
            let user = uses.iter().find(|used| used.partition.name() == name);
            let routed = router.try_route(name).map(|route| match route {
                Route::Local(_) => address(own),
                Route::Remote(address) => address.to_string(),
            });
            routed == user.map(|used| address(&used.worker))
        })
    }

    fn tokens(&self) -> BTreeMap<PartitionId, i64> {
        self.uses().into_iter().map(|used| (used.partition, used.token)).collect()
    }
}
