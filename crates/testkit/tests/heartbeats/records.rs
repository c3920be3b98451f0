//! Runs one seed with all three records: a named set with licences and GPUs sends to a hashed set with GPUs.
//!
//! Jobs preempt the licences, needs change, and links die, while the operator disturbs workers and coordinators.

use std::{collections::BTreeMap, time::Duration};

use quorate::{
    Client,
    pools::{PoolChange, TenantChange},
};
use quorate_core::{
    Allocation, ConnectionState, Holder, Link, LinkState, Partition, PartitionId, ShardSetOptions,
    fixtures::name,
};
use tokio::time::{Instant, sleep};

use crate::{
    copy::Copy,
    editor::TIMEOUT,
    job::Job,
    operator::{Operator, WAIT_MAX},
    role::Role,
    units::{GPU, LICENCE, LICENCES, POOL, units_of},
    world::{LICENSED, SET, TOTALS, TOTALS_SHARDS, Verdict, World, address, partition},
};

pub(crate) const WRONG_MAP: &str = "the connection map becomes true";

const ACTIONS: u32 = 10;
const HOSTS: [&str; 3] = ["m0", "m1", "m2"];
/// The workers of each set, by host. The last one uses the library.
const SENDERS: [&str; 3] = ["a", "b", "library0"];
const RECEIVERS: [&str; 3] = ["x", "y", "library1"];
/// The tenant of the named set. It has no guarantee.
const SERVICE: &str = "service";
/// The tenant whose guarantee takes licences from the named set.
const BATCH: &str = "batch";
const GUARANTEE: u32 = 3;
/// Shorter than the default, so that a seed of about a minute has evictions.
const GRACE_MS: u64 = 4_000;

pub(crate) async fn run(world: World) -> Verdict {
    world.set_calm(true);
    let mut operator = Operator::new(&world).await;
    operator.deploy().await;
    operator.check_calm_move().await;
    // Faults would only obscure what went wrong without them.
    if world.has_findings() {
        return world.verdict();
    }

    world.set_calm(false);
    let editing = tokio::spawn(edit(world.clone(), operator.cluster.program().connect()));
    for _ in 0..ACTIONS {
        operator.watch(world.millis(0..1_000)).await;
        // These go on in the background, so they meet the next fault.
        operator.disturb_pool();
        operator.disturb_links();
        match world.draw(0..8) {
            0 => operator.disturb_copy().await,
            1 => operator.drain_host().await,
            _ => operator.act().await,
        }
        operator.replace_gone_workers();
    }

    world.set_calm(true);
    operator.expect("the last change is acknowledged", |_| editing.is_finished()).await;
    operator.recover().await;
    operator.finish().await
}

impl Operator {
    async fn deploy(&mut self) {
        let mut batch = TenantChange::default();
        batch.guarantee.insert(name(LICENCE), GUARANTEE.into());
        let mut pool = PoolChange::default();
        pool.units.insert(name(LICENCE), LICENCES.map(str::to_owned).into());
        pool.tenants = [(name(SERVICE), TenantChange::default()), (name(BATCH), batch)].into();
        pool.grace_ms = Some(GRACE_MS);
        self.client.pool(POOL).create(&pool).await.unwrap();

        let named = self.client.create_named_shard_set(&name(SET), ShardSetOptions::default());
        named.needs([(LICENCE, 1)]).pool(POOL).tenant(SERVICE).await.unwrap();
        let options = ShardSetOptions::default();
        let hashed = self.client.create_shard_set(&name(TOTALS), TOTALS_SHARDS, options);
        hashed.needs([(GPU, 1)]).await.unwrap();
        self.client.connect_shards(SET, TOTALS).await.unwrap();
        for shard in LICENSED {
            add_with_gpus(&self.world, &self.client, shard).await;
        }

        for (set, names) in [(SET, SENDERS), (TOTALS, RECEIVERS)] {
            let role = |at: usize| Role { set, name: names[at], host: Some(HOSTS[at]) };
            self.start_worker(role(0));
            self.start_worker(role(1));
            self.copies.push(Copy::start(&self.world, self.cluster.program(), role(2)));
        }
    }

    /// A job waits for two licences, of which one is free. A partition moves, and all partitions keep theirs.
    async fn check_calm_move(&mut self) {
        self.expect_units().await;
        let before = self.licences();
        self.start_job(SERVICE, 2);
        self.watch(Duration::from_millis(500)).await;

        let moved = partition(LICENSED[0]);
        let token = self.token_of(&moved);
        self.client.move_partitions(vec![moved.clone()], None).await.unwrap();
        self.expect("a partition moves", |operator| operator.token_of(&moved) > token).await;
        self.expect_units().await;
        if self.licences() != before || self.jobs[0].was_granted() {
            let text = format!("{:?} after {before:?}", self.licences());
            self.world.violation("a move costs a licence", &text);
        }
    }

    fn disturb_pool(&mut self) {
        match self.world.draw(0..10) {
            0..=3 => {
                self.world.count("start a job that preempts");
                self.start_job(BATCH, self.world.draw(2..GUARANTEE + 1));
            }
            4 => {
                self.world.count("kill a job");
                self.jobs.last().unwrap().program.kill();
            }
            5 => self.take_licence(),
            _ => {}
        }
    }

    /// Releases a partition's allocation, as an operator would.
    fn take_licence(&mut self) {
        let holder = Holder::Partition(self.world.draw_partition_of(SET));
        let state = self.state();
        if let Some((id, allocation)) =
            state.all::<Allocation>().find(|(_, it)| it.holder == holder)
        {
            let epoch = allocation.grant().map(|grant| grant.epoch);
            self.request("take a licence", self.client.release_allocation(&id, epoch));
        }
    }

    fn disturb_links(&self) {
        match self.world.draw(0..10) {
            0..=2 => {
                self.world.count("cut a link");
                let from = self.world.choose(&SENDERS);
                let to = self.world.choose(&RECEIVERS);
                self.world.links().cut(address(from), address(to));
            }
            3 => {
                self.world.count("heal the links");
                self.world.links().heal();
            }
            _ => {}
        }
    }

    async fn drain_host(&mut self) {
        let label = [("host", self.world.choose(&HOSTS))];
        self.request("drain a host", self.client.drain_workers(label));
        self.watch(self.world.millis(0..4_000)).await;
        self.request("undrain a host", self.client.undrain_workers(label));
    }

    /// Expects each record to become right, now that only dead links are left.
    async fn recover(&mut self) {
        self.expect("the operator's calls end", Self::has_no_requests).await;
        self.expect("the stopped workers leave", Self::has_no_leavers).await;
        self.replace_gone_workers();
        for host in HOSTS {
            // It is refused if neither worker of the host runs. A new run is not draining.
            drop(self.client.undrain_workers([("host", host)]).timeout(TIMEOUT).await);
        }

        // The first job can have its licences only while a partition has none.
        self.jobs.remove(0).program.kill();
        self.expect("each job gets its guarantee", |operator| {
            operator.jobs.iter().all(|job| !job.program.is_alive())
        })
        .await;
        self.expect_units().await;

        let uses = self.uses();
        let [from, to] = [SET, TOTALS].map(|set| {
            let user = uses.iter().find(|used| used.partition.network.as_str() == set);
            user.map(|used| address(&used.worker)).unwrap_or_default()
        });
        self.world.links().cut(from, to);
        self.expect_true_map().await;
        self.world.links().heal();
        self.expect_true_map().await;
    }

    async fn expect_units(&mut self) {
        self.expect("all partitions are served with what they need now", |operator| {
            let uses = operator.uses();
            uses.len() == operator.state().all::<Partition>().count()
                && uses.iter().all(|used| operator.world.units().is_current(used))
        })
        .await;
    }

    async fn expect_true_map(&mut self) {
        let give_up = Instant::now() + WAIT_MAX;
        while !self.has_given_up
            && let Some(mistake) = self.find_mistake_in_map().await
        {
            if Instant::now() > give_up {
                self.has_given_up = true;
                return self.world.violation(WRONG_MAP, &mistake);
            }
            self.watch(Duration::from_millis(500)).await;
        }
    }

    /// Compares the map, as a user lists it, with the paths between the workers.
    async fn find_mistake_in_map(&self) -> Option<String> {
        let listed = self.client.list_paths(None).timeout(TIMEOUT).await.unwrap().value;
        let shown: BTreeMap<_, _> =
            listed.into_iter().map(|path| (path.connection.ends(), path.state)).collect();
        let truth = self.true_map();
        for ends in shown.keys().chain(truth.keys()) {
            let [shown, truth] = [&shown, &truth].map(|map| map.get(ends));
            if shown != truth {
                let [from, to] = ends;
                return Some(format!("{from}->{to} is shown as {shown:?}, and is {truth:?}"));
            }
        }

        // A link that nobody uses any more is in no row, but placement and the alerts see it.
        let state = self.state();
        let is_wrong = |link: &Link| {
            link.state() == LinkState::Broken
                && !self.world.links().is_dead(&link.from.address, &link.to.address)
        };
        let (id, _) = state.all::<Link>().find(|(_, link)| is_wrong(link))?;
        Some(format!("{id} is still broken"))
    }

    /// Returns the state of the path between each two partitions that are in use.
    fn true_map(&self) -> BTreeMap<[PartitionId; 2], Option<ConnectionState>> {
        let (senders, receivers): (Vec<_>, Vec<_>) =
            self.uses().into_iter().partition(|used| used.partition.network.as_str() == SET);
        let mut map = BTreeMap::new();
        for from in &senders {
            for to in &receivers {
                let is_dead =
                    self.world.links().is_dead(&address(&from.worker), &address(&to.worker));
                let state = if is_dead { ConnectionState::Broken } else { ConnectionState::Up };
                map.insert([from.partition.clone(), to.partition.clone()], Some(state));
            }
        }
        map
    }

    fn start_job(&mut self, tenant: &str, licences: u32) {
        self.jobs.push(Job::start(&self.world, self.cluster.program(), tenant, licences.into()));
    }

    fn licences(&self) -> BTreeMap<PartitionId, Vec<String>> {
        let uses = self.uses().into_iter();
        uses.map(|used| (used.partition, units_of(&used.units, LICENCE).to_vec())).collect()
    }

    fn token_of(&self, id: &PartitionId) -> Option<i64> {
        self.uses().iter().find(|used| used.partition == *id).map(|used| used.token)
    }
}

/// Changes needs, names and the edge until the faults end, one change after the other.
async fn edit(world: World, client: Client) {
    while !world.is_calm() {
        let shard = world.choose(&LICENSED);
        match world.draw(0..6) {
            0 => {
                let removed = client.remove_shards(&name(SET), [shard]).timeout(TIMEOUT).await;
                world.accept("remove a name", removed);
                sleep(world.millis(0..1_500)).await;
                add_with_gpus(&world, &client, shard).await;
            }
            1 => {
                world.accept(
                    "disconnect",
                    client.disconnect_shards(SET, TOTALS).timeout(TIMEOUT).await,
                );
                sleep(world.millis(0..1_500)).await;
                world.accept("connect", client.connect_shards(SET, TOTALS).timeout(TIMEOUT).await);
            }
            _ => add_with_gpus(&world, &client, shard).await,
        }
        sleep(world.millis(0..8_000)).await;
    }
}

/// Adds a name, or changes its needs. Two of the names may need two GPUs, which all workers together can always provide.
async fn add_with_gpus(world: &World, client: &Client, shard: &str) {
    let most = if LICENSED[3..].contains(&shard) { 2 } else { 1 };
    let gpus = world.draw(0..most + 1);
    world.units().begin_change(partition(shard), gpus as usize);
    let call = client.add_shards(&name(SET), [shard]).needs([(GPU, gpus.into())]);
    if let Some(response) = world.accept("set the needs of a name", call.timeout(TIMEOUT).await) {
        world.units().end_change(&partition(shard), response.header.revision.get());
    }
}
