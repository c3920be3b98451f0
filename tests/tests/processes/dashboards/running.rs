//! A coordinator and a worker to which everything happened that metrics tell of, and what they show.

use std::{fs, path::Path, time::Duration};

use anyhow::Result;
use quorate_core::{
    ApplyNetwork, Command, ConnectionPolicy, Key, Kind, Level, Load, LoadId, MemberId, Name,
    NetworkSpec, Operation, PartitionId, PartitionPolicy, Pool, Process, ProcessEdge, Record,
    RegisterWorker, Reply, Resources, SessionId, State, Tenant, Transaction,
    internal::{disk_budget, limit_prefix},
};
use quorate_node::{
    Node,
    config::{Config, Listeners, Member, Security, SecurityMode},
};
use quorate_testkit::internal::{DEADLINE, soon};
use quorate_tests::{
    calls::metrics_page,
    cluster::binary,
    command::finish,
    wait::{NotYet, try_until},
};
use quorate_tls::{Authority, Purpose};
use tokio::time::Instant;

use crate::dashboards::worker;

/// Starts both, makes everything happen to them, and gives what they show then.
pub(crate) async fn scraped() -> Result<String> {
    let directory = tempfile::tempdir()?;
    let listeners = Listeners::local().await?;
    let member = listeners.member(MemberId(1))?;
    let config = Config::local(MemberId(1), std::slice::from_ref(&member), directory.path());
    let mut server = config;
    server.security = security(directory.path())?;
    let node = Node::start_on(server, listeners).await?;
    let happened = happen(&node).await;
    let of_worker = worker::scraped(&member.client).await;
    let second = tempfile::tempdir()?;
    let peer = add_token_and_peer(&member, second.path()).await?;
    let text = try_until(async || {
        let text = metrics_page(node.metrics_address()).await?;
        let has_all = ["quorate_peer_lag_entries", "quorate_key_prefix_bytes"]
            .iter()
            .all(|it| text.contains(it));
        anyhow::ensure!(has_all, NotYet("a peer or a prefix is missing".into()));
        Ok(text)
    })
    .await;
    peer.shutdown().await;
    node.shutdown().await;
    happened?;
    Ok(text? + &of_worker?)
}

/// A coordinator that has a certificate, and is reached without.
fn security(folder: &Path) -> Result<Security> {
    let month = Duration::from_secs(30 * 24 * 60 * 60);
    let authority = Authority::new("dashboards", month)?;
    let own = authority.sign(Purpose::Member, "node1", &["127.0.0.1".into()], month)?;
    let write = |name, text: String| {
        let file = folder.join(name);
        fs::write(&file, text).map(|()| file)
    };
    let mut security = Security::default();
    security.mode = Some(SecurityMode::Both);
    security.ca = write("ca.pem", authority.issued().certificate)?;
    security.certificate = write("node1.pem", own.certificate)?;
    security.key = write("node1.key", own.key)?;
    security.members = vec!["node1".into()];
    Ok(security)
}

fn name(text: &str) -> Name {
    Name::new(text).expect("a literal that is a name")
}

async fn done(node: &Node, command: Command) -> Result<Reply> {
    let deadline = Instant::now() + DEADLINE;
    let mut contact = node.coordinator().in_contact();
    soon("contact with a leader", contact.wait_for(|there| *there)).await?;
    let committed = node.coordinator().propose(command, deadline).await?;
    committed.outcome.result.map_err(|rejection| anyhow::anyhow!("{rejection}"))
}

/// Workers, a network with a connection, a pool, and an alert about a worker that is lost.
async fn happen(node: &Node) -> Result<()> {
    until_state(node, "the newest level", |state| state.level() == Level::NEWEST).await?;
    until_state(node, "the disk budget", |state| disk_budget(state).is_some()).await?;
    done(node, limit_prefix("a/", Some(1 << 20))).await?;
    // The lost worker raises an alert at the first health check, and the janitor acts without delay.
    for (setting, value) in [
        ("health_interval_ms", "100"),
        ("health_failures_min", "1"),
        ("health_down_ms_max", "0"),
        ("janitor_worker_down_ms", "0"),
    ] {
        let (key, record) = (Key::setting(&name(setting)), Record::Setting(value.into()));
        let success = vec![Operation::Put { key, record, return_previous: false }];
        done(node, Command::Transaction(Transaction { success, ..Default::default() })).await?;
    }
    worker(node, "kept").await?;
    let lost = worker(node, "lost").await?;
    let process = |id| Process {
        needs: [(name(Resources::CPU_MILLIS), 100)].into_iter().collect(),
        ..Process::new(name(id), "test")
    };
    let spec = NetworkSpec {
        processes: vec![process("a"), process("b")],
        connections: vec![ProcessEdge { from: name("a"), to: name("b"), rate: 1 }],
        policy: PartitionPolicy {
            partitions: 2,
            strategy: name("round-robin"),
            ..PartitionPolicy::default()
        },
        connection: ConnectionPolicy::default(),
    };
    let network = ApplyNetwork { name: name("net"), spec, assignment: vec![0, 1], basis: None };
    done(node, Command::ApplyNetwork(network)).await?;
    let capacity = [(name("licences"), 10)].into_iter().collect();
    let tenants = [(name("t"), Tenant::default())].into();
    let pool = Pool { capacity, tenants, ..Pool::default() };
    done(node, Command::PutPool { name: name("pool"), pool }).await?;
    done(node, Command::CloseSession { id: lost }).await?;
    until_state(node, "an alert", |state| state.records_of(Kind::Alert).next().is_some()).await?;
    let partition = PartitionId::new(name("net"), 0);
    let loads = vec![(LoadId::Partition(partition), Load { load_ppm: 500_000 })];
    done(node, Command::ReportLoads { loads }).await.map(drop)
}

/// Adds a token, and a learner with its data in `directory`.
async fn add_token_and_peer(leader: &Member, directory: &Path) -> Result<Node> {
    let listeners = Listeners::local().await?;
    let own = listeners.member(MemberId(2))?;
    let add = format!("member add 2 --peer {} --client {}", own.peer, own.client);
    for line in ["account set web", "account token web", &add] {
        let mut command = std::process::Command::new(binary()?);
        let ran = finish(
            command.args(["--timeout", "30s", "--endpoints", &leader.client]).args(line.split(' ')),
        )?;
        anyhow::ensure!(ran.code == 0, "{}", ran.stderr);
    }
    let mut config = Config::local(own.id, std::slice::from_ref(&own), directory);
    (config.cluster.initial_members, config.cluster.join) = (Vec::new(), vec![leader.peer.clone()]);
    Ok(Node::start_on(config, listeners).await?)
}

async fn worker(node: &Node, text: &str) -> Result<SessionId> {
    let open = Command::OpenSession { ttl_ms: 600_000, label: "test".into() };
    let Reply::OpenSession { id: session, .. } = done(node, open).await? else {
        anyhow::bail!("no session");
    };
    let register = RegisterWorker {
        name: name(text),
        session,
        address: "127.0.0.1:1".into(),
        capacity: [(name(Resources::CPU_MILLIS), 1_000)].into_iter().collect(),
        labels: Default::default(),
    };
    done(node, Command::RegisterWorker(register)).await?;
    Ok(session)
}

/// Checks the state after each change, since an alert may be cleared between two polls.
async fn until_state(node: &Node, what: &str, holds: impl Fn(&State) -> bool) -> Result<()> {
    let mut applied = node.coordinator().applied();
    soon(what, async {
        while !holds(&node.coordinator().view().state) {
            applied.changed().await?;
        }
        Ok(())
    })
    .await
}
