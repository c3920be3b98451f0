//! Timers fire once and values expire, whatever becomes of workers.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, SystemTime},
};

use quorate_client::entries;
use quorate_testkit::internal::{DEADLINE, until};
use quorate_worker::{Caller, Failure, Message, Output, Process};
use tokio::time::sleep;

use crate::rig::{Controls, Rig};

/// Obeys the words of a message, and answers with its state. A firing adds 1 to the state, and sends its name and a random number.
pub(crate) struct Alarm(pub(crate) Arc<Controls>);

impl Process for Alarm {
    const KEEPS_STATE: bool = true;

    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let state = output.parsed_state::<u64>()?.unwrap_or(0);
        if let Some(name) = message.timer() {
            if name == "bad" && self.0.refuses.load(Ordering::SeqCst) {
                return Err(Failure::refuse("not now"));
            }
            output.save((state + 1).to_string());
            output
                .send("out", format!("{name} {}", rand::random::<u64>()))
                .key(message.key.clone());
            if name == "again" && state < 2 {
                output.set_timer(name, Duration::ZERO);
            }
            return Ok(());
        }
        output.answer(state.to_string());
        match str::from_utf8(&message.data)?.split(' ').collect::<Vec<_>>()[..] {
            ["set", name, ms] => output.set_timer(name, Duration::from_millis(ms.parse()?)),
            ["late", name] => output.set_timer_at(name, SystemTime::UNIX_EPOCH),
            ["cancel", name] => output.cancel_timer(name),
            ["save"] => output.save("7"),
            ["sleep"] => sleep(Duration::from_millis(100)).await,
            // The next process gets these together, so that no firing comes between them.
            ["forward", ref commands @ ..] => commands.iter().for_each(|it| {
                output.send("out", it.replace(':', " ")).key(message.key.clone());
            }),
            _ => {}
        }
        Ok(())
    }
}

async fn count(rig: &Rig, area: &str) -> u64 {
    rig.cluster.client.count(entries(format!("networks/net/{area}/"))).await.unwrap().value
}

async fn is_emptied(rig: &Rig, area: &str) {
    until(&format!("{area} is empty"), async || count(rig, area).await == 0).await;
}

/// Sends a command for each of the keys from 0 on.
async fn tell(caller: &Caller, keys: u64, command: &'static str) {
    let mut sent = Vec::new();
    for key in 0..keys {
        sent.push(caller.send(key.to_string(), command).await.unwrap());
    }
    for one in sent {
        one.finished().await.unwrap();
    }
}

fn fired(rig: &Rig) -> Vec<String> {
    let name = |it: &Message| str::from_utf8(&it.data).unwrap().split(' ').next().unwrap().into();
    rig.controls.delivered.lock().iter().map(name).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn firings_count_once_though_the_worker_dies_before_their_outputs_are_delivered() {
    let mut rig = Rig::start().await;
    rig.set_down(true);
    rig.apply("", &["alarm", "count1", "sink", "count2"]).await;
    let caller = rig.caller("alarm").await;
    tell(&caller, 20, "set again 0").await;
    rig.reaches("state/count1/", 60).await;
    // Due while no worker runs.
    tell(&caller, 20, "set later 2000").await;
    rig.cluster.kill("w1").await;
    rig.set_down(false);
    rig.worker("w2");
    is_emptied(&rig, "timers").await;
    for process in ["alarm", "count1", "count2"] {
        assert_eq!(rig.sum(&format!("state/{process}/")).await, 80, "{process}");
    }
    assert_eq!(rig.distinct_ids(), 80);
    until("later firings settle the earlier ones downstream", async || {
        tell(&caller, 1, "set last 0").await;
        is_emptied(&rig, "timers").await;
        count(&rig, "commits/count2").await == 1
    })
    .await;
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_timer_that_is_reset_or_cancelled_while_it_is_queued_does_not_fire() {
    let rig = Rig::start().await;
    rig.apply("", &["alarm1", "alarm2", "sink"]).await;
    let commands = "forward late:cancelled late:reset late:kept sleep cancel:cancelled set:reset:9999999 late:kept";
    tell(&rig.caller("alarm1").await, 1, commands).await;
    tell(&rig.caller("alarm2").await, 1, "set last 0").await;
    until("only the reset one is left", async || count(&rig, "timers").await == 1).await;
    assert_eq!(fired(&rig), ["kept", "last"]);
    let metrics = rig.cluster.describe().await;
    for (name, value) in [("state_keys", 1), ("timers", 1), ("timer_lag_seconds", 0)] {
        let line =
            format!("quorate_process_{name}{{network=\"net\",process=\"alarm2\"}} {value}\n");
        assert!(metrics.contains(&line), "{line}{metrics}");
    }
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_graceful_move_amid_many_firings_repeats_none() {
    let mut rig = Rig::without_workers().await;
    // The rig shortens this, but here the stop must finish every firing.
    rig.cluster.limits.move_max = DEADLINE;
    rig.worker("w1");
    // Neither a commit nor a cleanup fits into one transaction.
    rig.set("transaction_operations_max", "200").await;
    rig.apply("", &["alarm", "sink"]).await;
    let caller = rig.caller("alarm").await;
    tell(&caller, 2_500, "set w 1000").await;
    until("some have fired", async || rig.distinct_ids() > 0).await;
    rig.cluster.stop("w1").await;
    rig.worker("w2");
    is_emptied(&rig, "timers").await;
    assert_eq!((rig.sum("state/").await, fired(&rig).len()), (2_500, 2_500));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn timers_and_undelivered_firings_follow_their_keys_to_other_shards() {
    let rig = Rig::start().await;
    rig.set_down(true);
    let reshard = async |count: u32| {
        let alarm = format!("alarm shards = {count}");
        rig.apply("", &[&alarm, "count1", "sink", "count2"]).await;
    };
    reshard(1).await;
    let caller = rig.caller("alarm").await;
    for (round, shards) in [(1, 3), (2, 2), (3, 1)] {
        tell(&caller, 20, "set w 200").await;
        reshard(shards).await;
        rig.reaches("state/alarm/", round * 20).await;
    }
    rig.set_down(false);
    is_emptied(&rig, "timers").await;
    for process in ["alarm", "count1", "count2"] {
        assert_eq!(rig.sum(&format!("state/{process}/")).await, 60, "{process}");
    }
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_failing_firing_is_a_dead_letter_and_fires_when_it_is_retried() {
    let rig = Rig::start().await;
    rig.controls.refuses.store(true, Ordering::SeqCst);
    rig.apply("", &["alarm"]).await;
    let caller = rig.caller("alarm").await;
    tell(&caller, 1, "set bad 0").await;
    is_emptied(&rig, "timers").await;
    let [letter] = &rig.letters().await[..] else { panic!("one letter") };
    assert_eq!((letter.message.why.as_str(), rig.sum("state/").await), ("timer bad: not now", 0));
    rig.controls.refuses.store(false, Ordering::SeqCst);
    for _ in 0..2 {
        letter.resend(&caller).await.finished().await.unwrap();
    }
    assert_eq!(rig.sum("state/").await, 1);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn values_expire_also_if_they_are_older_than_the_setting_or_no_worker_runs() {
    let mut rig = Rig::start().await;
    rig.apply("", &["alarm"]).await;
    let caller = rig.caller("alarm").await;
    tell(&caller, 1_500, "save").await;
    tell(&caller, 1, "set w 9999999").await;
    rig.apply("", &["alarm state_ttl_ms = '1s'"]).await;
    is_emptied(&rig, "state").await;
    assert_eq!(count(&rig, "timers").await, 1, "timers do not expire");

    tell(&caller, 1, "save").await;
    rig.cluster.stop("w1").await;
    sleep(Duration::from_millis(1_100)).await;
    rig.worker("w2");
    assert_eq!(caller.request("0", "read", DEADLINE).await.unwrap(), "0");
    assert_eq!(count(&rig, "state").await, 0);
    until("old steps are deleted", async || count(&rig, "expiry").await == 1).await;

    rig.apply("", &["alarm state_ttl_ms = 3600000"]).await;
    rig.cluster.stop("w2").await;
    rig.worker("w3");
    tell(&caller, 500, "save").await;
    rig.cluster.stop("w3").await;
    rig.worker("w4");
    assert_eq!(caller.request("0", "read", DEADLINE).await.unwrap(), "7");
    assert!(count(&rig, "expiry").await <= 5, "a key has no entry of its own");
    rig.cluster.end().await;
}
