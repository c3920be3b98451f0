//! The health monitor with custom checks that hang or panic, and the rate limit on recovery actions.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_control::activity::CheckCounts;
use quorate_core::{Kind, Name, Settings, Severity};
use quorate_node::{
    Node,
    health::{Checks, Finding, Findings, HealthCheck, HealthContext, Pace, Recovery},
};
use quorate_testkit::{
    SimCluster, SimOptions,
    internal::{simulated, until},
};

const FINDS: usize = 0;
const HANGS: usize = 1;
const PANICS: usize = 2;

/// A check that reports findings, hangs or panics, as the test chooses.
struct Scripted {
    name: &'static str,
    what: Arc<AtomicUsize>,
    recovered: Arc<AtomicUsize>,
}

#[async_trait::async_trait]
impl HealthCheck for Scripted {
    fn name(&self) -> Name {
        Name::new(self.name).unwrap()
    }

    fn pace(&self, _: &Settings) -> Pace {
        let (interval, timeout) = (Duration::from_millis(50), Duration::from_millis(50));
        Pace { interval, timeout, failures: 1, successes: 1 }
    }

    async fn check(&self, _: &HealthContext) -> Result<Findings, String> {
        match self.what.load(Ordering::SeqCst) {
            HANGS => std::future::pending().await,
            PANICS => panic!("a bug in a check"),
            _ => {}
        }
        let finding =
            Finding { recovery: Recovery::Custom, ..Finding::new(Severity::Warning, "scripted") };
        Ok([("a".to_owned(), finding.clone()), ("b".to_owned(), finding)].into())
    }

    async fn recover(&self, _: &HealthContext, _: &str) -> Result<(), String> {
        self.recovered.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

fn raised(node: &Node) -> Vec<String> {
    let view = node.coordinator().view();
    let alerts = view.state.records_of(Kind::Alert);
    alerts.map(|(key, _)| String::from_utf8(key.bytes.to_vec()).unwrap()).collect()
}

fn seen(node: &Node, check: &str) -> CheckCounts {
    let counts = node.coordinator().health_activity().counts();
    counts.checks.get(&Name::new(check).unwrap()).cloned().unwrap_or_default()
}

#[tokio::test(crate = "simulated")]
async fn a_check_that_hangs_or_panics_changes_no_alert_and_blocks_no_other_check() {
    let what = |what| Arc::new(AtomicUsize::new(what));
    let (bad, good, recovered) = (what(HANGS), what(FINDS), what(0));
    let scripted = |name, what: &Arc<AtomicUsize>| Scripted {
        name,
        what: what.clone(),
        recovered: recovered.clone(),
    };
    let checks = Checks::none().with(scripted("bad", &bad)).with(scripted("good", &good));
    let options = SimOptions { members: 1, checks, ..SimOptions::default() };
    let cluster = SimCluster::start(options).await.unwrap();
    let node = cluster.node(1);
    until("the good check raises its alerts", async || raised(node) == ["good/a", "good/b"]).await;
    until("the bad check times out three times", async || seen(node, "bad").failed >= 3).await;
    assert_eq!(raised(node), ["good/a", "good/b"]);

    bad.store(FINDS, Ordering::SeqCst);
    let all = ["bad/a", "bad/b", "good/a", "good/b"];
    until("both checks raise alerts", async || raised(node) == all).await;
    for failure in [HANGS, PANICS] {
        bad.store(failure, Ordering::SeqCst);
        let (failed, found) = (seen(node, "bad").failed, seen(node, "good").found);
        until("the bad check fails three more times", async || {
            seen(node, "bad").failed >= failed + 3
        })
        .await;
        until("the good check keeps running", async || seen(node, "good").found >= found + 3).await;
        assert_eq!(raised(node), all);
    }
    // All four alerts ask for a recovery action, but only one runs per minute.
    assert_eq!(recovered.load(Ordering::SeqCst), 1);
    let view = node.coordinator().view();
    let events = view.state.history().from(view.state.history().oldest());
    let of_alerts =
        events.filter(|event| event.changes.iter().any(|change| change.key.kind == Kind::Alert));
    let labels: Vec<_> = of_alerts.map(|event| event.origin.label.to_string()).collect();
    assert!(!labels.is_empty() && labels.iter().all(|label| label == "health"), "{labels:?}");
    cluster.shutdown().await;
}
