//! Grants of pools: exclusive use under faults, revocation, cancellation and waiting.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_client::{
    AcquireError, Client, PoolGrant, Reason, SessionOptions, internal::lock_in_new_session,
};
use quorate_core::{Epoch, MemberId, PoolChange, RevocationCause, TenantChange, fixtures::name};
use quorate_testkit::{
    SimCluster,
    internal::{SimProgram, simulated, soon},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{Instant, sleep, timeout};

const GRACE: Duration = Duration::from_secs(2);

/// Creates the pool `gpus` with named units, for `borrower` and for `owner`, which is guaranteed all of them.
async fn create(client: &Client, units: u64) {
    let (mut pool, mut owner) = (PoolChange::default(), TenantChange::default());
    owner.guarantee.insert(name("gpu"), units);
    pool.units.insert(name("gpu"), (0..units).map(|it| it.to_string()).collect());
    pool.tenants = [(name("borrower"), TenantChange::default()), (name("owner"), owner)].into();
    pool.grace_ms = Some(GRACE.as_secs() * 1_000);
    client.pool("gpus").create(&pool).await.unwrap();
}

fn gpu(client: &Client, tenant: &str) -> quorate_client::allocations::leases::Acquire {
    client.pool("gpus").acquire([("gpu", 1)]).tenant(tenant)
}

/// Every grant so far: its holder, its units and its epoch.
type Grants = Arc<Mutex<Vec<(SimProgram, Weak<PoolGrant>, Vec<String>, Epoch)>>>;

/// Acquires and holds grants, often beyond their grace period. `wrong` gets each unit that two holders may use at once.
async fn hold(
    program: SimProgram,
    tenant: &str,
    mut random: StdRng,
    (grants, wrong): (Grants, Arc<Mutex<Vec<String>>>),
) {
    let client = program.client();
    loop {
        sleep(Duration::from_millis(
            random.random_range(0..if tenant == "owner" { 8_000 } else { 500 }),
        ))
        .await;
        let acquire =
            client.pool("gpus").acquire([("gpu", random.random_range(1..=2))]).tenant(tenant);
        let Ok(Ok(grant)) =
            timeout(Duration::from_millis(random.random_range(0..30_000)), acquire).await
        else {
            continue;
        };
        let (grant, is_stubborn) = (Arc::new(grant), random.random_ratio(1, 3));
        if grant.is_held() {
            let mut grants = grants.lock();
            for (holder, other, _, epoch) in
                grants.iter().filter(|it| it.2.iter().any(|it| grant.units("gpu").contains(it)))
            {
                let is_used = holder.is_alive() && other.upgrade().is_some_and(|it| it.is_held());
                wrong.lock().extend(
                    (is_used || *epoch >= grant.epoch()).then(|| format!("{epoch} and {grant:?}")),
                );
            }
            grants.push((
                program.clone(),
                Arc::downgrade(&grant),
                grant.units("gpu").to_vec(),
                grant.epoch(),
            ));
        }
        tokio::select! {
            biased;
            _ = grant.lost() => {}
            _ = grant.revoked(), if !is_stubborn => {}
            () = sleep(Duration::from_millis(random.random_range(0..if is_stubborn { 20_000 } else { 3_000 }))) => {}
        }
    }
}

#[tokio::test(crate = "simulated")]
async fn no_unit_is_used_twice_while_holders_freeze_and_leaders_fail() {
    let mut cluster = SimCluster::serving(3).await;
    create(&cluster.client(), 3).await;
    let seed = std::env::var("QUORATE_SEED").map_or(1, |it| it.parse().unwrap());
    let (mut random, found) =
        (StdRng::seed_from_u64(seed), <(Grants, Arc<Mutex<Vec<String>>>)>::default());
    let start = |cluster: &SimCluster, number: usize, random: &mut StdRng| {
        let program = cluster.program();
        program.set_clock_rate([0.99, 1.01][number % 2]);
        let tenant = if number == 0 { "owner" } else { "borrower" };
        drop(program.spawn(hold(
            program.clone(),
            tenant,
            StdRng::seed_from_u64(random.random()),
            found.clone(),
        )));
        program
    };
    let mut programs: Vec<_> = (0..4).map(|number| start(&cluster, number, &mut random)).collect();
    for _ in 0..12 {
        let (number, member) =
            (random.random_range(0..programs.len()), MemberId(random.random_range(1..=3)));
        match random.random_range(0..5) {
            0 | 1 => programs[number].pause(),
            2 => programs[number].isolate(),
            3 => std::mem::replace(&mut programs[number], start(&cluster, number, &mut random))
                .kill(),
            _ => {
                cluster.crash(member);
                cluster.restart(member).await.unwrap();
            }
        }
        sleep(Duration::from_millis(random.random_range(0..16_000))).await;
        programs[number].heal();
        programs[number].resume();
    }
    programs.iter().for_each(SimProgram::kill);
    let all = cluster.client().pool("gpus").acquire([("gpu", 3)]).tenant("borrower");
    assert_eq!(
        all.timeout(Duration::from_secs(25)).await.unwrap().units("gpu").len(),
        3,
        "something has leaked"
    );
    assert_eq!(*found.1.lock(), [""; 0]);
    assert!(found.0.lock().len() >= 8, "only {} grants", found.0.lock().len());
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_revoked_grant_has_its_grace_period_and_is_lost_before_the_next_one_begins() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    create(&client, 1).await;
    let first = gpu(&client, "borrower").await.unwrap();
    let withdrawn = tokio::spawn(gpu(&client, "owner").into_future());
    let notice = soon("a revocation", first.revoked()).await;
    assert_eq!(
        (notice.cause, notice.remaining().as_secs_f64().round()),
        (RevocationCause::Preempted, GRACE.as_secs_f64())
    );
    withdrawn.abort();
    assert_eq!(soon("its cancellation", first.revocation_after(Some(notice))).await, None);
    sleep(10 * GRACE).await;

    let claim = tokio::spawn(gpu(&client, "owner").into_future());
    let notice = soon("a revocation", first.revoked()).await;
    soon("the loss", first.lost()).await;
    assert!(notice.deadline <= Instant::now() && !claim.is_finished());
    let second = soon("the grant", claim).await.unwrap().unwrap();
    assert!(second.epoch() > first.epoch() && second.units("gpu") == ["0"]);

    client.release_allocation(second.id(), Some(second.epoch())).await.unwrap();
    assert_eq!(soon("a revocation", second.revoked()).await.cause, RevocationCause::Released);
    let (next, released) = (
        tokio::spawn(gpu(&client, "borrower").into_future()),
        Instant::now() + Duration::from_secs(1),
    );
    tokio::time::sleep_until(released).await;
    second.release().await.unwrap();
    soon("the grant", next).await.unwrap().unwrap();
    assert!(
        released.elapsed() < Duration::from_millis(40),
        "the leader rested: {:?}",
        released.elapsed()
    );
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_short_idle_timeout_follows_the_reports_of_use() {
    let cluster = SimCluster::serving(3).await;
    let (client, mut change) = (cluster.client(), PoolChange::default());
    create(&client, 1).await;
    change.idle_timeout_ms = Some(1_000);
    client.pool("gpus").set(&change).await.unwrap();
    let grant = gpu(&client, "owner").await.unwrap();
    for is_used in [true, false].repeat(10) {
        grant.report_use(is_used).await.unwrap();
        sleep(Duration::from_millis(700)).await;
        assert_eq!(grant.revocation(), None);
    }
    sleep(Duration::from_millis(700)).await;
    assert_eq!(grant.revocation().map(|it| it.cause), Some(RevocationCause::Idle));
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_request_that_is_cancelled_at_any_moment_leaks_nothing() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    create(&client, 1).await;
    let mut granted = 0;
    for ms in 0..60 {
        let acquire = gpu(&client, "owner").session(SessionOptions::new(Duration::from_secs(120)));
        granted += u32::from(timeout(Duration::from_millis(ms), acquire).await.is_ok());
        sleep(Duration::from_millis(100)).await;
        assert_eq!(
            client.list_allocations(None, None).await.unwrap().value.allocations,
            [],
            "after {ms} ms"
        );
    }
    assert!((1..60).contains(&granted), "{granted}");
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_request_says_why_it_waits_and_outlives_an_outage() {
    let cluster = SimCluster::serving(3).await;
    let (client, program) = (cluster.client(), cluster.program());
    create(&client, 1).await;
    let too_large = client.pool("gpus").acquire([("gpu", 2)]).tenant("owner").await;
    assert!(
        matches!(too_large, Err(AcquireError::Call(it)) if it.reason() == Some(Reason::CapacityExceeded))
    );
    let first = gpu(&client, "owner").timeout(Duration::ZERO).await.unwrap();
    let late = gpu(&client, "borrower").timeout(Duration::ZERO).await.unwrap_err();
    assert_eq!(late.to_string(), "not granted in time: it needs 1 gpu, and 0 of 1 are free");

    let (sender, mut reasons) = tokio::sync::mpsc::unbounded_channel();
    let acquire = gpu(&program.client(), "borrower")
        .on_wait(move |it| sender.send((it.position, it.reason.clone())).unwrap());
    let second = program.spawn(acquire.into_future());
    assert_eq!(soon("a reason", reasons.recv()).await, Some((1, "pool_full".to_owned())));
    program.isolate();
    sleep(Duration::from_secs(30)).await;
    program.heal();
    drop(first);
    assert!(soon("the grant", second).await.unwrap().unwrap().is_held());
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn waiters_for_grants_and_locks_keep_their_order_through_an_outage() {
    let mut cluster = SimCluster::serving(1).await;
    let client = cluster.client();
    create(&client, 1).await;
    let long = || SessionOptions::new(Duration::from_secs(600));
    let grant = gpu(&client, "borrower").session(long()).await.unwrap();
    let lock = lock_in_new_session(&client, long(), "l", None).await.unwrap();

    let served = Arc::new(Mutex::new([Vec::new(), Vec::new()]));
    let mut waiters = Vec::new();
    for number in 0..10 {
        // The last ones arrive during the outage, and wait for the cluster.
        if number == 8 {
            cluster.crash(MemberId(1));
        }
        let limit = (number >= 8).then_some(Duration::from_secs(600));
        let (client, served) = (cluster.program().client(), served.clone());
        waiters.push(tokio::spawn(async move {
            let for_grant = async {
                let acquire = gpu(&client, "borrower").timeout(limit.unwrap_or(Duration::MAX));
                let grant = acquire.await.unwrap();
                served.lock()[0].push(number);
                grant.release().await.unwrap();
            };
            let for_lock = async {
                let options = SessionOptions::default();
                let lock = lock_in_new_session(&client, options, "l", limit).await.unwrap();
                served.lock()[1].push(number);
                lock.release().await.unwrap();
            };
            tokio::join!(for_grant, for_lock);
        }));
        sleep(Duration::from_millis(200)).await;
    }
    sleep(Duration::from_secs(60)).await;
    cluster.start_stopped().await.unwrap();
    sleep(Duration::from_secs(20)).await;

    grant.release().await.unwrap();
    lock.release().await.unwrap();
    for waiter in waiters {
        soon("its turn", waiter).await.unwrap();
    }
    for order in served.lock().iter() {
        assert_eq!((&order[..8], order.len()), (&[0, 1, 2, 3, 4, 5, 6, 7][..], 10));
    }
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_waiter_for_a_lock_queues_again_if_its_session_has_expired() {
    let cluster = SimCluster::serving(1).await;
    let options = SessionOptions::default;
    let first = lock_in_new_session(&cluster.client(), options(), "l", None).await.unwrap();
    let program = cluster.program();
    let client = program.client();
    let second =
        program.spawn(async move { lock_in_new_session(&client, options(), "l", None).await });
    sleep(Duration::from_secs(1)).await;

    program.isolate();
    sleep(Duration::from_secs(30)).await;
    program.heal();
    sleep(Duration::from_secs(10)).await;
    assert!(!second.is_finished());
    drop(first);
    assert!(soon("the lock", second).await.unwrap().unwrap().is_held());
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn waiters_that_share_a_watch_are_granted_revoked_and_withdrawn_one_by_one() {
    let mut cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    create(&client, 1).await;
    let first = gpu(&client, "borrower").await.unwrap();
    let mut waiters = VecDeque::new();
    for _ in 0..40 {
        waiters.push_back(tokio::spawn(gpu(&client, "borrower").into_future()));
        sleep(Duration::from_millis(100)).await;
    }
    let last = client.pool("gpus").waits().await.unwrap().pop().unwrap();
    client.release_allocation(&last.id, None).await.unwrap();
    let withdrawn = soon("the withdrawal", waiters.pop_back().unwrap()).await.unwrap();
    assert!(matches!(withdrawn, Err(AcquireError::Withdrawn)), "{withdrawn:?}");

    let leader = cluster.leader(GRACE).await.unwrap();
    cluster.crash(leader);
    let mut holder = first;
    for waiter in waiters {
        client.release_allocation(holder.id(), Some(holder.epoch())).await.unwrap();
        assert!(soon("a revocation", holder.revoked()).await.remaining() > GRACE / 2);
        drop(holder);
        holder = soon("the grant", waiter).await.unwrap().unwrap();
    }
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_preemption_is_cancelled_if_a_change_of_the_pool_makes_it_needless() {
    let mut more_units = PoolChange::default();
    more_units.units.insert(name("gpu"), vec!["0".into(), "1".into()]);
    let mut owner = TenantChange::default();
    owner.guarantee.insert(name("gpu"), 0);
    let mut no_guarantee = PoolChange::default();
    no_guarantee.tenants.insert(name("owner"), owner);

    for change in [more_units, no_guarantee] {
        let cluster = SimCluster::serving(1).await;
        let client = cluster.client();
        create(&client, 1).await;
        let borrowed = gpu(&client, "borrower").await.unwrap();
        let claim = tokio::spawn(gpu(&client, "owner").into_future());
        soon("a revocation", borrowed.revoked()).await;

        client.pool("gpus").set(&change).await.unwrap();
        sleep(20 * GRACE).await;
        assert_eq!((borrowed.is_held(), borrowed.revocation()), (true, None), "{change:?}");
        claim.abort();
        cluster.shutdown().await;
    }
}

#[tokio::test(crate = "simulated")]
async fn a_pool_that_is_created_if_absent_has_one_creator_and_keeps_later_changes() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    let with_slots = |slots| {
        let mut settings = PoolChange::default();
        settings.capacity.insert(name("slot"), slots);
        settings
    };
    let slots = async || {
        let pools = client.list_pools().await.unwrap().value;
        pools[0].pool.value.capacity.get(&name("slot"))
    };

    let create = |slots| cluster.client().pool("slots").create_if_absent(&with_slots(slots));
    let created =
        futures::future::join_all([1, 2, 3].map(|slots| create(slots).into_future())).await;
    let winners: Vec<_> =
        (1..).zip(created).filter(|(_, call)| call.as_ref().unwrap().value).collect();
    assert!(matches!(winners[..], [(winner, _)] if winner == slots().await));

    let changed = client.pool("slots").set(&with_slots(50)).await.unwrap().revision();
    assert!(!create(1).await.unwrap().value);
    assert_eq!(slots().await, 50);
    assert_eq!(client.list_pools().await.unwrap().value[0].pool.modified, changed);
}
