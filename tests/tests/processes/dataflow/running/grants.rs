//! A partition whose network says so starts only once its pool has granted what it needs.

use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use quorate_client::dataflow::definition::{NetworkDefinition, NetworkOptions};
use quorate_core::{
    ConnectionPolicy, Name, NetworkSpec, PartitionPolicy, Pool, PoolPolicy, Process, Resources,
    Tenant,
};
use quorate_testkit::TestCluster;
use quorate_tests::wait::{NotYet, try_until};
use quorate_worker::{Components, Failure, Message, Output, Worker, WorkerEvent};
use tokio::sync::oneshot;

use crate::dataflow::running::options;

struct Idle;

impl quorate_worker::Process for Idle {
    async fn handle(&mut self, _: &Message, _: &mut Output) -> Result<(), Failure> {
        Ok(())
    }
}

/// One process that needs the only GPU of the pool.
fn network() -> Result<NetworkSpec> {
    let process = Process { needs: gpus()?, ..Process::new(Name::new("train")?, "idle") };
    Ok(NetworkSpec {
        processes: vec![process],
        connections: Vec::new(),
        policy: PartitionPolicy {
            partitions: 1,
            pool: Some(Name::new("gpus")?),
            tenant: Some(Name::new("all")?),
            ..PartitionPolicy::default()
        },
        connection: ConnectionPolicy::default(),
    })
}

fn gpus() -> Result<Resources> {
    Ok([(Name::new("gpu")?, 1)].into_iter().collect())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_partition_starts_only_after_its_pool_grants_its_needs() -> Result<()> {
    let cluster = TestCluster::start(1).await?;
    let client = cluster.client()?;
    let tenant = Tenant { weight: 1, ..Tenant::default() };
    let tenants = [(Name::new("all")?, tenant)].into();
    let pool = Pool { capacity: gpus()?, tenants, policy: PoolPolicy::default() };
    client.put_pool(&Name::new("gpus")?, pool).await?;
    let told = Arc::new(Mutex::new(Vec::new()));
    let heard = told.clone();
    let (end, ended) = oneshot::channel::<()>();
    let components = Components::default().process("idle", || Idle);
    let worker = Worker::new(client.clone(), Name::new("w1")?, options(), components);
    let running = tokio::spawn(worker.run(async { drop(ended.await) }, move |event| {
        heard.lock().expect("nobody panics").push(event);
    }));
    let happens = async |what: &str, event: WorkerEvent| {
        try_until(async || {
            let told = told.lock().expect("nobody panics");
            ensure!(told.contains(&event), NotYet(format!("{what}: {told:?}")));
            Ok(())
        })
        .await
    };
    let (first, second) = (Name::new("first")?, Name::new("second")?);
    let started = |network: &Name| WorkerEvent::Started {
        network: network.clone(),
        process: Name::new("train").expect("a valid name"),
        component: "idle".to_owned(),
    };
    let mut waits = NetworkOptions::default();
    waits.wait_for_grant = true;
    for name in [&first, &second] {
        client.apply_definition(name, NetworkDefinition::new(network()?, waits.clone())).await?;
        let partition = quorate_core::PartitionId::new(name.clone(), 0);
        if *name == first {
            happens("the first is granted", started(name)).await?;
        } else {
            happens("the second waits", WorkerEvent::WaitsForGrant { partition }).await?;
        }
    }
    assert!(!told.lock().expect("nobody panics").contains(&started(&second)));
    client.delete_network(&first).await?;
    happens("the second is granted", started(&second)).await?;
    drop(end);
    running.await??;
    cluster.shutdown().await;
    Ok(())
}
