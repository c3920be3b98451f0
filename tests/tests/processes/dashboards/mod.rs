//! The dashboard and the alert rules in config/ are well formed, and a running coordinator and a running worker show
//! every metric in them, with every label.
//!
//! The rules are YAML in the form of JSON, so that nothing else is needed to read them.

mod exposition;
mod expression;
mod rules;
mod running;
mod worker;

use std::{collections::BTreeSet, fs};

use quorate_tests::{
    OTHER_SERVICES,
    pages::{self, root},
};
use serde_json::Value;

use crate::dashboards::{
    exposition::Scrape,
    expression::{check, keeps_job, named, selects_one_job},
};

fn read(name: &str) -> Value {
    let text = fs::read_to_string(root().join("config").join(name)).expect("a readable file");
    serde_json::from_str(&text).expect("JSON")
}

/// What a running coordinator and a running worker show.
async fn scrape() -> Scrape {
    let text = running::scraped().await.expect("a cluster to which everything happened");
    Scrape::parse(&text).unwrap_or_else(|error| panic!("{error}\nin\n{text}"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_dashboard_uses_only_exported_metrics() {
    let (dashboard, scrape) = (read("grafana/quorate.json"), scrape().await);
    assert!(dashboard["schemaVersion"].as_u64().unwrap() >= 39);
    let variables = dashboard["templating"]["list"].as_array().unwrap();
    assert!(variables.iter().any(|it| it["name"] == "datasource" && it["type"] == "datasource"));
    let (mut ids, mut rows) = (BTreeSet::new(), Vec::new());
    for panel in dashboard["panels"].as_array().unwrap() {
        assert!(ids.insert(panel["id"].as_u64().unwrap()), "an id twice: {panel}");
        if panel["type"] == "row" {
            rows.push(panel["title"].as_str().unwrap());
            continue;
        }
        assert_eq!(panel["datasource"]["uid"], "${datasource}", "{panel}");
        let targets = panel["targets"].as_array().unwrap();
        assert!(!targets.is_empty(), "{panel}");
        for target in targets {
            let text = |field: &str| target[field].as_str().unwrap();
            check(text("expr"), &named(text("legendFormat")), &scrape);
            assert!(selects_one_job(text("expr")), "it merges clusters: {target}");
        }
    }
    let expected = [
        "Consensus",
        "Peers",
        "Storage",
        "Limits",
        "Watches",
        "Calls",
        "Partitions and workers",
        "Messages",
        "Balancer",
        "Health",
    ];
    assert_eq!(rows, expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn alert_rules_use_only_exported_metrics() {
    let (rules, scrape) = (read("prometheus/alerts.yml"), scrape().await);
    let mut names = BTreeSet::new();
    for rule in rules["groups"][0]["rules"].as_array().unwrap() {
        let text = |field: &str| rule[field].as_str().unwrap_or_else(|| panic!("{field}: {rule}"));
        assert!(names.insert(text("alert").to_owned()), "twice: {rule}");
        assert!(text("for").ends_with(['s', 'm']), "{rule}");
        assert!(["warning", "critical"].contains(&rule["labels"]["severity"].as_str().unwrap()));
        let mut labels = BTreeSet::new();
        for note in ["summary", "description"] {
            let note = rule["annotations"][note].as_str().unwrap();
            assert!(!note.is_empty(), "{rule}");
            labels.extend(named(note));
        }
        check(text("expr"), &labels, &scrape);
        assert!(keeps_job(text("expr")), "it merges clusters: {rule}");
    }
    assert!(names.contains("QuorateNoLeader") && names.contains("QuorateDiskLow"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn every_rpc_method_has_a_request_counter() {
    let (scrape, folder) = (scrape().await, root().join("proto"));
    let files = fs::read_dir(folder.join("quorate/v1")).expect("a readable folder");
    let files: Vec<_> = files.map(|file| file.expect("a readable entry").path()).collect();
    let set = protox::compile(&files, [&folder]).expect("the interface compiles");
    let services = set.file.iter().flat_map(|file| &file.service);
    let of_clients = services.filter(|it| !OTHER_SERVICES.contains(&it.name()));
    let mut there: BTreeSet<String> = of_clients
        .flat_map(|service| {
            service.method.iter().map(|it| format!("{}/{}", service.name(), it.name()))
        })
        .collect();
    there.insert("other".into());
    let counted = scrape.series("quorate_rpc_seconds_count");
    let counted: BTreeSet<String> = counted.map(|(labels, _)| labels["method"].clone()).collect();
    assert_eq!(counted, there);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_docs_name_only_exported_metrics() {
    let scrape = scrape().await;
    // The generated reference also has the metrics of embedders, which this scrape lacks.
    let reference = fs::read_to_string(root().join("docs/reference/metrics.md")).expect("a file");
    let is_listed = |name: &str| {
        let mut families =
            ["", "_bucket", "_sum", "_count"].iter().filter_map(|it| name.strip_suffix(it));
        families.any(|family| reference.contains(&format!("| `{family}` |")))
    };
    for name in scrape.names() {
        assert!(is_listed(name), "docs/reference/metrics.md lacks {name}");
    }
    // The other one has names of Python.
    let pages = pages::all().expect("readable folders").into_iter();
    for page in pages.filter(|page| !page.ends_with("python.md")) {
        let text = fs::read_to_string(root().join(&page)).expect("a readable file");
        // Code alone: between backticks.
        for code in text.split('`').skip(1).step_by(2) {
            let Some(name) = code.split('{').next().filter(|it| it.starts_with("quorate_")) else {
                continue;
            };
            let is_word = name.chars().all(|c| c.is_ascii_lowercase() || c == '_');
            let is_in = |group: &&str| root().join("crates").join(group).join(&name[8..]).is_dir();
            let is_crate = ["", "protocol", "store", "support", "testing"].iter().any(is_in);
            assert!(!is_word || is_crate || is_listed(name), "{}: `{code}`", page.display());
        }
    }
}
