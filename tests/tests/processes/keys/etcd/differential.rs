//! The same random requests go to etcd 3.5 and to a follower of three coordinators, and must get the same responses.
//!
//! Requests are sent one at a time, so that every revision has a counterpart. Long runs use several pairs of servers.

use std::{
    env,
    fmt::Debug,
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use quorate_core::MemberId;
use quorate_etcd_api::etcdserverpb::{self as pb, request_op};
use quorate_testkit::internal::DEADLINE;
use quorate_tests::{calls, cluster::Cluster, is_long};
use tokio::{
    join,
    time::{Instant, timeout},
    try_join,
};

use crate::keys::etcd::{
    Api,
    generator::Generator,
    request::{Request, Response},
    start,
    translation::Translation,
    until_true,
    watches::Watches,
};

/// A run has one pair of servers for every so many requests, up to a maximum.
const PAIR_REQUESTS: u64 = 5_000;
const PAIRS_MAX: u64 = 4;

#[tokio::test]
#[ignore = "slow"]
async fn random_requests_get_the_same_responses_as_from_etcd() -> Result<()> {
    let is_suitable = |program: &PathBuf| {
        let version = Command::new(program).arg("--version").output();
        version.is_ok_and(|it| it.stdout.starts_with(b"etcd Version: 3.5."))
    };
    let programs = env::var_os("QUORATE_ETCD").into_iter().chain(["etcd".into()]);
    let Some(program) = programs.map(PathBuf::from).find(is_suitable) else {
        quorate_skip::dependency("needs etcd 3.5 in PATH or QUORATE_ETCD (see .ci/install-tools)");
        return Ok(());
    };
    let number =
        |name, default: u64| env::var(name).map_or(Ok(default), |it| it.parse()).context(name);
    let requests = number("QUORATE_ETCD_REQUESTS", if is_long() { 100_000 } else { 2_000 })?;
    let seed = number("QUORATE_ETCD_SEED", number("PROPTEST_RNG_SEED", 0)?)?;
    let pairs_max = if env::var_os("QUORATE_ETCD_SEED").is_some() { 1 } else { PAIRS_MAX };
    let (pairs, began) = (requests.div_ceil(PAIR_REQUESTS).clamp(1, pairs_max), Instant::now());
    let runs = (seed..seed + pairs).map(|seed| run(&program, seed, requests.div_ceil(pairs)));
    let counts = try_join_all(runs).await?;
    let sum = |of: fn(&Counts) -> u64| counts.iter().map(of).sum::<u64>();
    println!(
        "requests={} errors={} revisions={} watches={} events={} differences=0 seeds={seed}..{} seconds={}",
        sum(|it| it.requests),
        sum(|it| it.errors),
        sum(|it| it.revisions),
        sum(|it| it.watches),
        sum(|it| it.events),
        seed + pairs,
        began.elapsed().as_secs(),
    );
    Ok(())
}

async fn run(program: &Path, seed: u64, requests: u64) -> Result<Counts> {
    let (cluster, _, ours) = start(3, "").await?;
    let (_process, etcd) = Etcd::start(program, &cluster).await?;
    let (etcd, ours) = try_join!(Server::new(etcd), Server::new(ours))?;
    let mut pair = Pair { etcd, ours, generator: Generator::new(seed), counts: Counts::default() };
    while pair.counts.requests < requests {
        let (round, step) = (pair.round().await, pair.counts.requests);
        round.with_context(|| {
            format!("seed {seed}, step {step}; repeat with QUORATE_ETCD_SEED={seed} QUORATE_ETCD_REQUESTS={step}")
        })?;
    }
    Ok(pair.counts)
}

/// A process of etcd, killed when this is dropped.
struct Etcd(Child);

impl Etcd {
    /// In the cluster's folder, and at the ports of a member that it does not have.
    async fn start(program: &Path, cluster: &Cluster) -> Result<(Self, Api)> {
        let unused = |it: SocketAddr| SocketAddr::new(it.ip(), it.port() + 10);
        let (client, peer) =
            (unused(cluster.endpoint(MemberId(1))), unused(cluster.peer(MemberId(1))));
        let log = cluster.folder().join("etcd.log");
        let mut command = Command::new(program);
        command.env_clear().envs(env::var_os("PATH").map(|it| ("PATH", it)));
        command.arg("--data-dir").arg(cluster.folder().join("etcd"));
        command.args(["--unsafe-no-fsync", "--log-level=error"]).args([
            format!("--listen-client-urls=http://{client}"),
            format!("--advertise-client-urls=http://{client}"),
            format!("--listen-peer-urls=http://{peer}"),
            format!("--initial-advertise-peer-urls=http://{peer}"),
            format!("--initial-cluster=default=http://{peer}"),
        ]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
        let (process, api) =
            (Self(command.spawn()?), Api(calls::connect(MemberId(1), client)?.channel()));
        let serves = until_true("etcd serves", async || Ok(api.list("a").await.is_ok())).await;
        serves.with_context(|| fs::read_to_string(log).unwrap_or_default())?;
        Ok((process, api))
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        // Nothing can be done about a child that has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[derive(Default)]
struct Counts {
    requests: u64,
    errors: u64,
    revisions: u64,
    watches: u64,
    events: u64,
}

struct Server {
    api: Api,
    numbers: Translation,
}

impl Server {
    async fn new(api: Api) -> Result<Self> {
        let request = pb::RangeRequest { key: "a".into(), ..Default::default() };
        let revision = crate::keys::etcd::revision(api.kv().range(request).await?.get_ref().header);
        Ok(Self { api, numbers: Translation::new(revision) })
    }

    async fn call(&self, request: &Request) -> Result<Response, (tonic::Code, String)> {
        let response = self.numbers.send(request.clone()).send(&self.api).await;
        response.map_err(|it| (it.code(), it.message().to_owned()))
    }

    fn receive(&mut self, request: &Request, response: Response, changed_keys: bool) -> Response {
        self.numbers.learn(request, &response, changed_keys);
        self.numbers.receive(response)
    }

    /// The response that creates or refuses a watch, and the one that cancels it if its start is compacted.
    async fn watch(
        &self,
        stream: &mut Watches,
        mut request: pb::WatchCreateRequest,
        is_compacted: bool,
    ) -> Result<(pb::WatchResponse, Option<pb::WatchResponse>)> {
        self.numbers.send_revision(&mut request.start_revision);
        let mut created = stream.create(request).await?;
        self.numbers.receive_header(&mut created.header);
        if created.canceled || !is_compacted {
            return Ok((created, None));
        }
        // Here etcd's header has no revision.
        let mut canceled = pb::WatchResponse { header: None, ..stream.notice().await? };
        self.numbers.receive_revision(&mut canceled.compact_revision);
        Ok((created, Some(canceled)))
    }
}

struct Pair {
    etcd: Server,
    ours: Server,
    generator: Generator,
    counts: Counts,
}

fn same<T: PartialEq + Debug>(etcd: &T, ours: &T) -> Result<()> {
    ensure!(etcd == ours, "the responses differ\n   etcd: {etcd:?}\nQuorate: {ours:?}");
    Ok(())
}

fn abridged(request: &impl Debug) -> String {
    format!("request: {request:?}").chars().take(20_000).collect()
}

impl Pair {
    /// Requests and new watches up to a compaction, which must wait until etcd has read the events' previous values.
    async fn round(&mut self) -> Result<()> {
        let (mut etcd, mut ours) =
            try_join!(Watches::open(&self.etcd.api), Watches::open(&self.ours.api))?;
        let mut watches = Vec::new();
        let compaction = loop {
            if self.generator.percent(6) {
                let request = self.generator.watch();
                let id = self
                    .watch(&mut etcd, &mut ours, &request)
                    .await
                    .with_context(|| abridged(&request))?;
                watches.push((id, request));
            }
            match self.generator.request() {
                request @ Request::Compact(_) => break request,
                request => self.step(&request).await?,
            }
        };
        // etcd reports no progress before every watch's start.
        let put = pb::PutRequest { key: "c".into(), ..Default::default() };
        self.step(&Request::Kv(request_op::Request::RequestPut(put))).await?;
        self.events(etcd, ours).await.with_context(|| format!("watches by id: {watches:?}"))?;
        self.step(&compaction).await
    }

    async fn step(&mut self, request: &Request) -> Result<()> {
        self.counts.requests += 1;
        let both =
            timeout(DEADLINE, async { join!(self.etcd.call(request), self.ours.call(request)) });
        let (etcd, ours) = both.await.with_context(|| abridged(request))?;
        let changed_keys = etcd.as_ref().is_ok_and(|it| it.revision() > self.generator.now);
        let etcd = etcd.map(|it| self.etcd.receive(request, it, changed_keys));
        let ours = ours.map(|it| self.ours.receive(request, it, changed_keys));
        same(&etcd, &ours).with_context(|| abridged(request))?;
        self.generator.now = self.etcd.numbers.now();
        self.counts.revisions += u64::from(changed_keys);
        match (request, etcd) {
            (_, Err(_)) => self.counts.errors += 1,
            (_, Ok(Response::Grant(it))) => self.generator.leases.push(it.id),
            (Request::Revoke(id), _) => self.generator.leases.retain(|it| it != id),
            (Request::Compact(revision), _) => self.generator.floor = *revision,
            _ => {}
        }
        Ok(())
    }

    /// Returns the watch's id.
    async fn watch(
        &mut self,
        etcd: &mut Watches,
        ours: &mut Watches,
        request: &pb::WatchCreateRequest,
    ) -> Result<i64> {
        self.counts.requests += 1;
        self.counts.watches += 1;
        let is_compacted = (1..self.generator.floor).contains(&request.start_revision);
        let (expected, observed) = try_join!(
            self.etcd.watch(etcd, request.clone(), is_compacted),
            self.ours.watch(ours, request.clone(), is_compacted),
        )?;
        same(&expected, &observed)?;
        if let Some(compacted) = expected.1 {
            // etcd keeps a compacted watch until its client cancels it, and reports no progress meanwhile.
            etcd.cancel(compacted.watch_id).await?;
        }
        Ok(expected.0.watch_id)
    }

    async fn events(&mut self, etcd: Watches, ours: Watches) -> Result<()> {
        let (expected, observed) = try_join!(etcd.finish(), ours.finish())?;
        same(&Vec::from_iter(expected.keys()), &Vec::from_iter(observed.keys()))?;
        for ((id, mut expected), mut observed) in expected.into_iter().zip(observed.into_values()) {
            for (server, events) in [(&self.etcd, &mut expected), (&self.ours, &mut observed)] {
                for event in events {
                    server.numbers.receive_keys(event.kv.iter_mut().chain(&mut event.prev_kv));
                    // At the revision of a compaction only Quorate still has the previous value.
                    if event.kv.as_ref().is_some_and(|it| it.mod_revision == self.generator.floor) {
                        event.prev_kv = None;
                    }
                }
            }
            for at in 0..expected.len().max(observed.len()) {
                same(&expected.get(at), &observed.get(at))
                    .with_context(|| format!("event {at} of watch {id}"))?;
            }
            self.counts.events += expected.len() as u64;
        }
        Ok(())
    }
}
