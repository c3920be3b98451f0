//! A narrow list visits about as many records when the unrelated data grows tenfold.

use std::collections::BTreeMap;

use quorate::{Client, Session};
use quorate_client::{SessionOptions, WorkerProfile};
use quorate_core::{
    Holder, Pool, RequestAllocation, Tenant,
    fixtures::{chain, name, partition, resources},
    internal::watch::visited,
};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, until},
};

use crate::connect;

/// Adds a network whose partitions all go to a new worker of the same name, and a pool of that name with allocations.
async fn add_service(client: &Client, service: &str, count: u32) -> Session {
    let session = client.open_session(SessionOptions::default()).await.unwrap();
    let profile = WorkerProfile { address: "a:1".into(), ..WorkerProfile::default() };
    let service = name(service);
    client.register_worker(&service, session.id(), profile).await.unwrap();
    let mut spec = chain("n", count).spec;
    spec.policy.strategy = name("round-robin");
    client.apply_network(&service, spec).await.unwrap();
    until("the grants", async || {
        let routes = client.list_routes(Some(&service)).of_worker(&service).await.unwrap();
        routes.value.len() == count as usize
    })
    .await;
    client.cordon_worker(&service).await.unwrap();

    let pool = Pool {
        capacity: resources([("gpu", 1_000)]),
        tenants: [(name("t"), Tenant { weight: 1, ..Tenant::default() })].into(),
        policy: Default::default(),
    };
    client.put_pool(&service, pool).await.unwrap();
    for _ in 0..count {
        let request = RequestAllocation {
            pool: service.clone(),
            tenant: name("t"),
            amount: resources([("gpu", 1)]),
            priority: 0,
            holder: Holder::Session(session.id()),
            epoch: None,
        };
        client.request_allocation(request).await.unwrap();
    }
    session
}

/// Returns the work of each list.
async fn costs(scale: u32) -> BTreeMap<&'static str, u64> {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    client.put_setting(&name("balance_enabled"), "0").await.unwrap();
    let _large = add_service(&client, "large", 30 * scale).await;
    let _small = add_service(&client, "small", 3).await;
    let (small, first) = (name("small"), partition("large/1"));
    let past = client.put("key", "value").await.unwrap().revision();
    client.put("key", "later").await.unwrap();

    let mut costs = BTreeMap::new();
    macro_rules! measure {
        ($($list:expr),+ $(,)?) => {$(
            // The controllers run on this thread too, and may run during one of the attempts.
            let mut least = u64::MAX;
            for _ in 0..5 {
                let before = visited();
                $list.await.unwrap();
                least = least.min(visited() - before);
            }
            costs.insert(stringify!($list), least);
        )+};
    }
    measure!(
        client.list_routes(Some(&small)),
        client.list_routes(None).of_worker(&small),
        client.list_routes(None).of_worker(&small).at_revision(past),
        client.list_routes(Some(&first.network)).of_worker(&small),
        client.list_routes(None).of_partition(&first),
        client.list_paths(Some(&small)),
        client.list_paths(None).of_worker(&small),
        client.list_paths(None).of_worker(&small).at_revision(past),
        client.list_paths(None).of_partition(&first),
        client.list_paths(None).of_partition(&first).at_revision(past),
        client.list_grants(Some(&small)),
        client.list_grants(Some(&small)).of_tenant(&name("t")),
        client.list_partitions(Some(&small)),
        client.list_connections(Some(&small)),
        client.list_connections(Some(&small)).in_states(vec![None]),
        client.list_connections(None).of_partition(&first),
        client.list_allocations(Some(&small), None),
        client.list_pools(),
        client.list_sessions(),
        client.list_cordons(),
    );
    costs
}

#[tokio::test(crate = "simulated")]
async fn a_narrow_list_visits_no_unrelated_records() {
    let (small, large) = (costs(1).await, costs(10).await);
    let mut findings = Vec::new();
    for (list, cost) in small {
        // Cordons are kept outside the counted records, so their list should visit none.
        assert!(cost > 0 || list.contains("cordons"), "nothing was counted for {list}");
        if large[list] * 10 > cost * 12 {
            findings.push(format!("{list}: {cost} -> {}", large[list]));
        }
    }
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}
