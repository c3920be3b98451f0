//! Commands of a worker are kept to what their processes need, where the machine has control groups for that.

use std::{fs, path::Path};

use crate::harness::{Cluster, Running, command};

const GROUP: &str = "quorate-tests";

/// Answers each message with what its control group may use.
const COMPONENTS: &str = r#"
[limits]
command = ["sh", "-c", '''
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
  own="/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)"
  limits="$(cat "$own/cpu.max") $(cat "$own/memory.max")"
else
  cpu="/sys/fs/cgroup/cpu$(sed -n 's/.*:cpu://p' /proc/self/cgroup)"
  memory="/sys/fs/cgroup/memory$(sed -n 's/.*:memory://p' /proc/self/cgroup)"
  limits="$(cat "$cpu/cpu.cfs_quota_us") 100000 $(cat "$memory/memory.limit_in_bytes")"
fi
while read -r line; do
  id=$(echo "$line" | sed 's/.*"id": *\([0-9]*\).*/\1/')
  echo "{\"done\": $id, \"answer\": \"$limits\"}"
done
''']
"#;

const NETWORK: &str = r#"
[[processes]]
id = "limits"
component = "limits"
needs = { cpu_millis = 500, memory_bytes = 268435456 }
parallelism = 3
"#;

/// The folders in which groups of this test would be made. None: this machine does not allow it.
fn folders() -> Option<Vec<std::path::PathBuf>> {
    let mount = Path::new("/sys/fs/cgroup");
    let roots = match mount.join("cgroup.controllers").exists() {
        true => vec![mount.to_owned()],
        false => vec![mount.join("cpu"), mount.join("memory")],
    };
    let folders: Vec<_> = roots.iter().map(|root| root.join(GROUP)).collect();
    let made = folders.iter().try_for_each(fs::create_dir_all);
    made.is_ok().then_some(folders)
}

#[test]
#[ignore = "slow"]
fn commands_get_cgroup_limits_from_the_needs_of_their_processes() {
    let Some(folders) = folders() else {
        return quorate_skip::platform("creating a cgroup needs root or a delegated group");
    };
    let cluster = Cluster::start();
    let write = |name: &str, text: &str| {
        let file = cluster.dir().join(name);
        fs::write(&file, text).unwrap();
        file.display().to_string()
    };
    let (components, network) = (write("components.toml", COMPONENTS), write("net.toml", NETWORK));
    let start = || {
        let mut worker = command();
        worker.args(["--endpoints", &cluster.endpoints, "--output", "json", "worker", "run"]);
        worker.args(["--name", "limited", "--listen", "127.0.0.1:0", "--components", &components]);
        let worker = Running::start(worker.args(["--control-group", GROUP]));
        worker.json_where(|line| line["event"] == "registered");
        worker
    };
    let killed = start();
    cluster.run(&["network", "apply", &network]).text(0);
    killed.json_where(|line| line["event"] == "started");
    // Kills it. What it leaves is used by the next one.
    drop(killed);
    let mut worker = start();
    worker.json_where(|line| line["event"] == "started");
    let answer = cluster.run(&["network", "request", "net", "limits", "?", "--message-key", "k"]);
    let expected = format!("150000 100000 {}", 3 * (256 << 20));
    assert!(answer.text(0).contains(&expected), "{answer:?}");
    assert!(worker.stop().success());
    for folder in folders {
        // Nothing of the worker is left, so that it can go.
        fs::remove_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    }
}
