//! Workers that follow their partitions, allocations and connections.
//!
//! `cargo run --example workers`. One worker gets a network's two partitions. It is then drained, and a
//! second one, which connects like another process would, takes over.

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use std::{collections::BTreeMap, time::Duration};

use quorate::{
    Client, Error, Node,
    cluster::{
        AllocationId, AllocationState, ConnectionId, Holder, OwnedPartition, OwnershipEvent, Pool,
        Tenant, WorkerProfile,
    },
    store::{
        Filter, FoundRecord, Key, Kind, Name, PartitionId, Record, SessionOptions, Start,
        WatchEvent, WatchOptions, network_file,
    },
};
use tokio::sync::watch;

const NETWORK: &str = r#"
policy = { partitions = 2, pool = "batch", tenant = "reports" }
processes = [
    { id = "parse", component = "parse", needs = { licenses = 1 } },
    { id = "index", component = "index", needs = { licenses = 1 } },
]
connections = [{ from = "parse", to = "index" }]
"#;

/// What a worker runs, may use, and sends to.
#[derive(Debug, Default, PartialEq)]
struct Duties {
    partitions: Vec<PartitionId>,
    grants: Vec<AllocationId>,
    connections: Vec<ConnectionId>,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let data = tempfile::tempdir()?;
    let builder = Node::builder("plant", data.path()).listen("127.0.0.1:0").alone();
    let node = builder.listen_clients("127.0.0.1:0").start().await?;
    let remote = Client::connect(node.client_address().map(|address| address.to_string()))?;
    tokio::time::timeout(Duration::from_secs(120), run(&node.client(), &remote)).await??;
    node.shutdown().await;
    Ok(())
}

async fn run(client: &Client, remote: &Client) -> Result<(), Error> {
    for member in client.members().await?.value.members {
        println!("member {} at {}", member.id, member.peer_address);
    }
    let capacity = [(Name::new("licenses")?, 2)].into_iter().collect();
    let tenants = [(Name::new("reports")?, Tenant::default())].into();
    client.put_pool(&Name::new("batch")?, Pool { capacity, tenants, ..Pool::default() }).await?;
    let spec = network_file::parse(NETWORK, network_file::Format::Toml, "search.toml".as_ref())?;
    client.apply_network(&Name::new("search")?, spec).await?;

    let (first, second) = (Name::new("first")?, Name::new("second")?);
    let (of_first, of_second) = (watch::Sender::default(), watch::Sender::default());
    let take_over = async {
        has_everything(&of_first).await;
        client.drain_worker(&first).await?;
        work(remote, &second, &of_second).await
    };
    tokio::select! {
        Err(error) = work(client, &first, &of_first) => Err(error),
        Err(error) = take_over => Err(error),
        () = has_everything(&of_second) => Ok(()),
    }
}

async fn has_everything(duties: &watch::Sender<Duties>) {
    let counts = |it: &Duties| (it.partitions.len(), it.grants.len(), it.connections.len());
    drop(duties.subscribe().wait_for(|it| counts(it) == (2, 2, 1)).await);
}

/// Registers a worker, and keeps `duties` current.
async fn work(client: &Client, name: &Name, duties: &watch::Sender<Duties>) -> Result<!, Error> {
    let capacity = [(Name::new("licenses")?, 4)].into_iter().collect();
    let profile = WorkerProfile { address: format!("{name}:9000"), capacity, ..Default::default() };
    let mut ownership = client.own_partitions(name, profile, SessionOptions::default());
    let kinds = vec![Kind::Allocation, Kind::Connection];
    let filter = Filter { kinds, worker: Some(name.clone()), ..Filter::default() };
    let options =
        WatchOptions { start: Start::Snapshot, filter, resync: true, ..Default::default() };
    let mut changes = client.watch(options);
    let (mut owned, mut records) = (Vec::new(), BTreeMap::new());
    loop {
        tokio::select! {
            event = ownership.next() => match event {
                Ok(OwnershipEvent::Assigned(partition)) => owned.push(partition),
                Ok(OwnershipEvent::ReleaseRequested(it) | OwnershipEvent::Deleted(it)) => {
                    ownership.release(&it);
                }
                Err(error) => eprintln!("{name}: {error}; retrying"),
                Ok(_) => {}
            },
            event = changes.next() => apply(&mut records, event?),
        }
        owned.retain(OwnedPartition::may_act);
        let current = duties_of(&owned, &records);
        if *duties.borrow() != current {
            let Duties { partitions, grants, connections } = &current;
            let (partitions, grants, connections) =
                (list(partitions), list(grants), list(connections));
            println!(
                "{name}: partitions [{partitions}], grants [{grants}], connections [{connections}]"
            );
            duties.send_replace(current);
        }
    }
}

fn apply(records: &mut BTreeMap<Key, FoundRecord>, event: WatchEvent) {
    match event {
        WatchEvent::Resync { .. } => records.clear(),
        WatchEvent::Snapshot { records: part, .. } => records.extend(part),
        WatchEvent::Changes { changes, .. } => {
            for change in changes {
                match change.current {
                    Some(record) => records.insert(change.key, record),
                    None => records.remove(&change.key),
                };
            }
        }
        _ => {}
    }
}

fn duties_of(owned: &[OwnedPartition], records: &BTreeMap<Key, FoundRecord>) -> Duties {
    let partitions: Vec<_> = owned.iter().map(|partition| partition.id().clone()).collect();
    let is_granted = |record: &Record| {
        let Record::Allocation(it) = record else { return false };
        matches!(it.state, AllocationState::Granted(_))
            && matches!(&it.holder, Holder::Partition(id) if partitions.contains(id))
    };
    let granted = records.iter().filter(|(_, record)| is_granted(&record.value));
    let grants = granted.filter_map(|(key, _)| key.as_allocation()).collect();
    let is_outgoing = |it: &ConnectionId| {
        partitions.iter().any(|id| id.network == it.network && id.index() == it.from)
    };
    let connections = records.keys().filter_map(Key::as_connection).filter(is_outgoing).collect();
    Duties { partitions, grants, connections }
}

fn list(items: &[impl ToString]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[test]
fn it_runs() {
    main().expect("the example succeeds");
}
