//! A dataflow worker and a shard set on one embedded node.

use quorate::{
    store::Name,
    worker::{Caller, CallerOptions, Components, Failure, Message, Output, Process},
};
use quorate_client::WorkerProfile;
use quorate_core::{NetworkSpec, PartitionPolicy};
use quorate_testkit::internal::{DEADLINE, until};

use crate::{
    common::{end_waiting_session, even, serve},
    rig::{remote, single},
};

struct Shout;

impl Process for Shout {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        output.answer(message.data.to_ascii_uppercase());
        Ok(())
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_worker_and_a_shard_set_each_get_their_own_partitions() {
    let (_rig, node) = single().await;
    let client = node.client();
    let shards = serve(&client, 4, 0).await;
    let (network, process) = (Name::new("net").unwrap(), Name::new("p").unwrap());
    let spec = NetworkSpec {
        processes: vec![quorate_core::Process::new(process.clone(), "shout")],
        connections: Vec::new(),
        policy: PartitionPolicy::default(),
        connection: Default::default(),
    };
    client.apply_network(&network, spec).await.unwrap();
    let components = Components::default().process("shout", || Shout);
    let worker = client.worker("w1", "127.0.0.1:0".parse().unwrap(), components, |options| {
        assert!(!options.aborts_when_stuck, "it must not end the host unless asked to");
    });
    let requested = async {
        let caller =
            Caller::new(&client, &network, &process, CallerOptions::default()).await.unwrap();
        assert_eq!(caller.request("", "hello", DEADLINE).await.unwrap(), "HELLO");
        even(std::slice::from_ref(&shards), 4).await;
    };
    tokio::select! {
        ended = worker.unwrap().run(std::future::pending(), drop) => panic!("it ended: {ended:?}"),
        () = requested => {}
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_worker_that_waits_for_its_name_replaces_a_session_that_has_ended() {
    let (_rig, node) = single().await;
    let (client, name) = (remote(&node), Name::new("w1").unwrap());
    let profile = WorkerProfile { address: "previous:1".into(), ..Default::default() };
    let mut previous = client.own_partitions(&name, profile, Default::default());
    previous.next().await.unwrap();
    let worker = client.worker("w1", "127.0.0.1:0".parse().unwrap(), Components::default(), |_| {});
    let outage = async {
        end_waiting_session(&client).await;
        previous.leave().await.unwrap();
        until("it is registered", async || client.list_workers().await.unwrap().value.len() == 1)
            .await;
    };
    tokio::select! {
        ended = worker.unwrap().run(std::future::pending(), drop) => panic!("it ended: {ended:?}"),
        () = outage => {}
    }
}
