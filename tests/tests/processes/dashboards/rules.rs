//! The alert rules on made-up series, by Prometheus's own tool: what an outage looks like no scrape can show.

use std::{fs, process::Command};

use crate::dashboards::root;

#[test]
#[ignore = "slow"]
fn alert_rules_pass_their_promtool_tests() {
    if quorate_skip::missing_programs(&["promtool"]) {
        return;
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let copy = |from: &str, name: &str| {
        fs::copy(root().join(from), folder.path().join(name)).expect("a readable file");
    };
    copy("config/prometheus/alerts.yml", "alerts.yml");
    copy("tests/tests/processes/dashboards/alerts_test.yml", "alerts_test.yml");
    let promtool =
        |arguments: &[&str]| Command::new("promtool").args(arguments).current_dir(&folder).output();
    let checked = promtool(&["check", "rules", "alerts.yml"]).expect("promtool runs");
    let tested = promtool(&["test", "rules", "alerts_test.yml"]).expect("promtool runs");
    for output in [checked, tested] {
        let said = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
    }
}
