//! The table of lifecycle scenarios that Rust, Python and the sidecar share (`tests/scenarios`).

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::FutureExt as _;
use quorate::{
    Client, JobError, Shard, StatefulShards,
    store::{KeyRange, Kind, Name, Record},
};
use quorate_testkit::{
    SimCluster,
    internal::{DEADLINE, simulated, until},
};
use serde_json::{Value, json};
use tokio::{sync::Mutex, task::JoinHandle, time::sleep};

use crate::{HANDOFF_TIMEOUT, connect};

const TABLE: &str = include_str!("../../../../../tests/scenarios/lifecycle.json");

/// A copy's functions, with the number of their successful calls.
struct Host {
    step: Value,
    loads: AtomicU64,
    saves: Mutex<u64>,
}

struct Copy {
    client: Client,
    host: Arc<Host>,
    shards: Arc<StatefulShards<()>>,
    stop: Option<JoinHandle<()>>,
}

impl Host {
    fn call(&self, function: &str, shard: u32) -> Result<(), JobError> {
        let fails =
            self.step["fails"][function].as_array().is_some_and(|it| it.contains(&shard.into()));
        if fails { Err("planted".into()) } else { Ok(()) }
    }

    async fn load(self: Arc<Self>, shard: Shard) -> Result<(), JobError> {
        self.call("load", shard.number()).map(|()| _ = self.loads.fetch_add(1, SeqCst))
    }

    async fn save(self: Arc<Self>, shard: Shard) -> Result<(), JobError> {
        self.call("save", shard.number())?;
        let mut saves = self.saves.lock().await;
        sleep(Duration::from_millis(self.step["save_ms"].as_u64().unwrap_or(0))).await;
        *saves += 1;
        Ok(())
    }
}

async fn start(client: Client, scenario: &Value, step: &Value, name: &str) -> Copy {
    let host = Arc::new(Host { step: step.clone(), loads: 0.into(), saves: 0.into() });
    let [loader, saver, preloader] = [(); 3].map(|()| host.clone());
    let timeout =
        scenario["handoff_timeout_ms"].as_u64().map_or(HANDOFF_TIMEOUT, Duration::from_millis);
    let set = client.shards("s", scenario["count"].as_u64().unwrap().try_into().unwrap());
    let mut set = set.identity(name).handoff_timeout(timeout).with_state(
        move |shard, _| loader.clone().load(shard),
        move |shard, _| saver.clone().save(shard),
    );
    if scenario["warm_up"] == true {
        set = set.warm_up(DEADLINE, move |it| std::future::ready(preloader.call("preload", it)));
    }
    let shards = Arc::new(set.serve_at(format!("{name}:80")).await.unwrap());
    Copy { client, host, shards, stop: None }
}

/// Returns whether the registry and the copy agree that it serves this many shards.
fn serves(statuses: &[(String, Record)], (name, copy): (&str, &Copy), count: &Value) -> bool {
    let is_served = |(_, record): &&(String, Record)| {
        matches!(record, Record::PartitionStatus(it) if it.state.as_str() == "serving"
            && it.worker.as_ref().is_some_and(|it| it.as_str() == format!("s.{name}")))
    };
    *count == copy.shards.owned().len() && *count == statuses.iter().filter(is_served).count()
}

async fn holds(client: &Client, copies: &BTreeMap<&str, Copy>, what: &str, wanted: &Value) -> bool {
    let statuses = client.range(KeyRange::all(Kind::PartitionStatus)).await.unwrap().value.records;
    let statuses: Vec<_> =
        statuses.iter().map(|(key, it)| (key.text().into(), it.value.clone())).collect();
    let each = |test: &dyn Fn((&str, &Copy), &Value) -> bool| {
        wanted
            .as_object()
            .unwrap()
            .iter()
            .all(|(name, it)| test((name, &copies[name.as_str()]), it))
    };
    match what {
        "serving" => each(&|copy, count| serves(&statuses, copy, count)),
        "served" => {
            *wanted == copies.values().map(|it| it.shards.owned().len()).sum::<usize>()
                && copies.iter().all(|(name, it)| {
                    serves(&statuses, (name, it), &it.shards.owned().len().into())
                })
        }
        "failed" => {
            let is_failed = |it: &Record| matches!(it, Record::PartitionStatus(it) if it.state.as_str() == "failed" && it.error == "load failed: planted");
            let failed = statuses.iter().filter(|(_, it)| is_failed(it));
            *wanted == json!(failed.map(|(id, _)| id[2..].parse().unwrap()).collect::<Vec<u32>>())
        }
        "ready" => each(&|(_, it), ready| {
            *ready == it.shards.is_ready()
                && (*ready == true || it.client.is_ready().now_or_never() == Some(false))
        }),
        "loads" => each(&|(_, it), count| *count == it.host.loads.load(SeqCst)),
        "saves" => each(&|(_, it), count| it.host.saves.try_lock().is_ok_and(|it| *count == *it)),
        "alert" => client
            .list_alerts()
            .await
            .unwrap()
            .value
            .iter()
            .any(|it| *wanted == it.id.check.as_str()),
        "hold" => {
            client.list_holds(None).await.unwrap().value.iter().any(|it| *wanted == it.policy)
        }
        "draining" => {
            let name = Name::new(&format!("s.{}", wanted.as_str().unwrap())).unwrap();
            let workers = client.list_workers().await.unwrap().value;
            workers.iter().any(|it| it.name == name && it.worker.value.state.as_str() == "draining")
        }
        "stopped" => wanted
            .as_array()
            .unwrap()
            .iter()
            .all(|name| copies[name.as_str().unwrap()].stop.as_ref().unwrap().is_finished()),
        other => panic!("unknown condition {other}"),
    }
}

#[tokio::test(crate = "simulated")]
#[ignore = "slow"]
async fn every_scenario_of_the_shared_table_holds() {
    for scenario in serde_json::from_str::<Vec<Value>>(TABLE).unwrap() {
        let cluster = SimCluster::serving(3).await;
        let (client, mut copies) = (connect(&cluster), BTreeMap::new());
        for step in scenario["steps"].as_array().unwrap() {
            if let Some(name) = step["start"].as_str() {
                copies.insert(name, start(connect(&cluster), &scenario, step, name).await);
            } else if let Some(copy) = step["stop"].as_str().and_then(|it| copies.get_mut(it)) {
                let shards = copy.shards.clone();
                copy.stop = Some(tokio::spawn(async move { shards.stop().await.unwrap() }));
            } else if let Some(name) = step["give_back"].as_str() {
                let number: u32 = step["shard"].as_u64().unwrap().try_into().unwrap();
                copies[name].shards.router().guard(number).unwrap().give_back("planted");
            } else {
                until(&format!("{}: {step}", scenario["name"]), async || {
                    for (what, wanted) in step["expect"].as_object().unwrap() {
                        if !holds(&client, &copies, what, wanted).await {
                            sleep(Duration::from_millis(200)).await;
                            return false;
                        }
                    }
                    true
                })
                .await;
            }
        }
        for stop in copies.into_values().filter_map(|it| it.stop) {
            stop.await.unwrap();
        }
    }
}
