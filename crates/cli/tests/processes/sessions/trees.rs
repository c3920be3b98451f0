//! A job is its whole process tree: one table of scenarios for the four commands that supervise a program.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    thread,
};

use quorate_testkit::internal::until_blocking;
use rustix::process::Signal;

use crate::harness::{Cluster, Running, command, run, runs, signal};

/// Starts a child in each way that launchers do. With an argument, it also answers the sidecar's protocol.
const JOB: &str = r#"
echo $PPID >supervisor.pid
echo $$ >job.pid
sh child.sh plain >/dev/null &
timeout 1h sh child.sh timed >/dev/null &
setsid -w sh child.sh session >/dev/null &
(setsid sh child.sh daemon >/dev/null &)
[ -z "$1" ] || while read -r line; do case "$line" in
    *'"start"'*) echo '{"type":"started","address":"127.0.0.1:1"}' ;;
    *'"ping"'*) echo '{"type":"pong"}' ;;
    *'"leaving"'* | *'"lost"'*) line="${line/leaving/released}"; echo "${line/lost/released}" ;;
esac; done <&0 &
while [ -e child.sh ] && [ ! -e finish ]; do sleep 0.1; done
"#;
/// Needs some time to save after SIGTERM. It ends with the test's directory at the latest.
const CHILD: &str = r#"
trap 'trap "" TERM; sleep 0.3; : >$1.saved; exit' TERM
[ -e $1.pid ] || echo $$ >$1.pid
while [ -e child.sh ]; do sleep 0.1; done 2>/dev/null
"#;
const CHILDREN: [&str; 4] = ["plain", "timed", "session", "daemon"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Owner {
    PoolRun,
    Lock,
    Sidecar,
    Worker,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    Stop,
    /// The owner is frozen until its lease has run out.
    Loss,
    OwnerKilled,
    SupervisorKilled,
    CommandKilled,
    NormalEnd,
}

const SCENARIOS: [Scenario; 6] = [
    Scenario::Stop,
    Scenario::Loss,
    Scenario::OwnerKilled,
    Scenario::SupervisorKilled,
    Scenario::CommandKilled,
    Scenario::NormalEnd,
];

/// What threads share of a cluster.
#[derive(Clone, Copy)]
struct Site<'a> {
    endpoints: &'a str,
    dir: &'a Path,
}

struct Job {
    running: Running,
    dir: PathBuf,
}

impl Job {
    fn start(site: Site<'_>, owner: Owner, name: &str) -> Self {
        let dir = site.dir.join(name);
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("job.sh"), JOB).unwrap();
        fs::write(dir.join("child.sh"), CHILD).unwrap();
        let line = match owner {
            Owner::PoolRun => {
                run(site.endpoints, &["pool", "create", name, "--capacity", "gpu=1"], b"").text(0);
                format!("pool run {name} --amount gpu=1 -- bash job.sh")
            }
            Owner::Lock => format!("lock {name} -- bash job.sh"),
            Owner::Sidecar => format!("sidecar {name} --shards 1 -- bash job.sh protocol"),
            Owner::Worker => {
                let components = format!("[{name}]\nsource = {{ command = ['bash', 'job.sh'] }}\n");
                fs::write(dir.join("components.toml"), components).unwrap();
                let network = dir.join(format!("{name}.toml"));
                fs::write(&network, format!("[[processes]]\nid = 'a'\ncomponent = '{name}'\n"))
                    .unwrap();
                run(site.endpoints, &["network", "apply", network.to_str().unwrap()], b"").text(0);
                format!(
                    "worker run --name {name} --listen 127.0.0.1:0 --components components.toml"
                )
            }
        };

        let mut command = command();
        command.args(["--endpoints", site.endpoints, "--timeout", "20s"]).args(line.split(' '));
        command.env("QUORATE_RUN_DIR", dir.join("run")).current_dir(&dir).stderr(Stdio::null());
        Self { running: Running::start(&mut command), dir }
    }

    fn pid(&self, name: &str) -> u32 {
        let file = self.dir.join(format!("{name}.pid"));
        until_blocking(name, || fs::read_to_string(&file).ok()?.trim().parse().ok())
    }

    fn has_saved(&self) -> [bool; 4] {
        CHILDREN.map(|it| self.dir.join(format!("{it}.saved")).exists())
    }
}

fn check(site: Site<'_>, owner: Owner, scenario: Scenario) {
    let name = format!("{owner:?}-{scenario:?}").to_lowercase();
    let mut job = Job::start(site, owner, &name);
    let children = CHILDREN.map(|it| job.pid(it));
    let own = job.running.child.id();
    match scenario {
        Scenario::Stop => {
            assert_eq!(
                job.running.stop().success(),
                matches!(owner, Owner::Sidecar | Owner::Worker)
            );
            assert_eq!(
                children.map(runs),
                [false; 4],
                "{name}: it returned before its descendants"
            );
        }
        Scenario::Loss => signal(own, Signal::STOP),
        Scenario::OwnerKilled => signal(own, Signal::KILL),
        Scenario::SupervisorKilled => signal(job.pid("supervisor"), Signal::KILL),
        Scenario::CommandKilled => signal(job.pid("job"), Signal::KILL),
        Scenario::NormalEnd => {
            let supervisor = job.pid("supervisor");
            fs::write(job.dir.join("finish"), "").unwrap();
            until_blocking(&name, || !runs(supervisor));
            assert_eq!(children.map(runs), [false; 4], "{name}");
        }
    }
    until_blocking(&name, || !children.into_iter().any(runs));

    // A sidecar's program is warned by `lost` instead of SIGTERM.
    let has_grace = scenario == Scenario::Stop
        || owner != Owner::Sidecar && scenario != Scenario::SupervisorKilled;
    assert_eq!(job.has_saved(), [has_grace; 4], "{name}");
}

#[test]
#[ignore = "slow"]
fn all_descendants_are_signalled_and_awaited_however_the_command_ends() {
    let cluster = Cluster::start();
    let site = Site { endpoints: &cluster.endpoints, dir: cluster.dir() };
    thread::scope(|scope| {
        for owner in [Owner::PoolRun, Owner::Lock, Owner::Sidecar, Owner::Worker] {
            scope.spawn(move || SCENARIOS.into_iter().for_each(|it| check(site, owner, it)));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_daemon_outlives_its_command_only_with_keep_daemons() {
    let cluster = Cluster::start();
    cluster.run(&["pool", "create", "gpus", "--capacity", "gpu=1"]).text(0);
    // The substitution ends once the daemon has left the process group and closed its output.
    let script = "echo $(setsid sh -c 'echo $$; exec sleep 60 >/dev/null 2>&1' </dev/null &)";
    for line in ["lock a", "pool run gpus --amount gpu=1"] {
        for (flag, is_kept) in [("", false), ("--keep-daemons", true)] {
            let mut args: Vec<&str> = line.split(' ').chain(flag.split_whitespace()).collect();
            args.extend(["--", "sh", "-c", script]);
            let daemon = cluster.run(&args).text(0).trim().parse().unwrap();
            assert_eq!(runs(daemon), is_kept, "{line} {flag}");
            if is_kept {
                signal(daemon, Signal::KILL);
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_revoked_job_saves_in_all_its_processes_before_the_next_one_starts() {
    let cluster = Cluster::start();
    let site = Site { endpoints: &cluster.endpoints, dir: cluster.dir() };
    let mut job = Job::start(site, Owner::PoolRun, "gpus");
    let children = CHILDREN.map(|it| job.pid(it).to_string());
    let row = cluster.json(&["allocation", "list"]).remove(0);
    assert!(row["program"] == "bash" && row["started_ms"].is_u64(), "{row}");
    let table = cluster.run(&["allocation", "list", "--wide"]);
    assert!(table.text(0).contains(" bash 0:0") && !table.text(0).contains("job.sh"), "{table:?}");

    cluster.run(&["allocation", "release", row["id"].as_str().unwrap()]).text(0);
    let alone = format!("for pid in {}; do ! kill -0 $pid || exit 1; done", children.join(" "));
    cluster.run(&["pool", "run", "gpus", "--amount", "gpu=1", "--", "sh", "-c", &alone]).text(0);
    assert_eq!((job.has_saved(), job.running.ended().code()), ([true; 4], Some(6)));
}

#[test]
#[ignore = "slow"]
fn the_work_of_a_descendant_counts_as_use_under_a_new_idle_timeout() {
    let cluster = Cluster::start();
    cluster.run(&["pool", "create", "gpus", "--capacity", "gpu=2"]).text(0);
    let start = |script: &str| {
        let mut command = command();
        command.args([
            "--endpoints",
            &cluster.endpoints,
            "pool",
            "run",
            "gpus",
            "--amount",
            "gpu=1",
        ]);
        let running = Running::start(command.args(["--", "setsid", "-w", "sh", "-c", script]));
        assert_eq!(running.line().as_deref(), Some("begun"));
        running
    };
    let mut busy = start(
        "echo begun; while :; do head -c 5000000 /dev/zero | cksum >/dev/null; sleep 0.05; done",
    );
    let mut idle = start("echo begun; exec sleep 100");

    cluster.run(&["pool", "set", "gpus", "--idle-timeout", "4s"]).text(0);
    assert_eq!(idle.ended().code(), Some(6));
    let rows = cluster.json(&["allocation", "list"]);
    assert_eq!((rows.len(), rows[0]["state"].as_str()), (1, Some("granted")));
    assert_eq!(busy.stop().code(), Some(128 + 15));
}

#[test]
#[ignore = "slow"]
fn other_signals_are_forwarded_and_a_suspension_is_refused() {
    let cluster = Cluster::start();
    cluster.run(&["pool", "create", "gpus", "--capacity", "gpu=1"]).text(0);
    let script = "for it in HUP USR1 USR2; do trap \"echo $it\" $it; done; trap 'exit 3' INT; \
        (trap '' HUP USR1 USR2; exec sleep 100) & echo begun; while :; do wait; done";
    for line in ["lock a", "pool run gpus --amount gpu=1"] {
        let mut command = command();
        command.args(["--endpoints", &cluster.endpoints]).args(line.split(' '));
        let mut running = Running::start(command.args(["--", "sh", "-c", script]));
        assert_eq!(running.line().as_deref(), Some("begun"));

        for (sent, name) in [(Signal::HUP, "HUP"), (Signal::USR1, "USR1"), (Signal::USR2, "USR2")] {
            signal(running.child.id(), sent);
            assert_eq!(running.line().as_deref(), Some(name), "{line}");
            signal(running.child.id(), Signal::TSTP);
        }
        // The background process ignores SIGINT, and must not keep the job waiting.
        signal(running.child.id(), Signal::INT);
        assert_eq!((running.line(), running.ended().code()), (None, Some(3)), "{line}");
    }
}

#[test]
#[ignore = "slow"]
fn a_command_under_a_nested_lock_gets_one_sigterm_and_ends_with_the_outer_job() {
    let cluster = Cluster::start();
    cluster.run(&["pool", "create", "gpus", "--capacity", "gpu=1"]).text(0);
    // A second SIGTERM would end the save.
    let trainer = "trap 'trap - TERM; echo saving; sleep 1 && echo saved; exit' TERM; echo $$; while :; do sleep 0.1; done 2>/dev/null";
    for (number, scenario) in
        [Scenario::Stop, Scenario::SupervisorKilled, Scenario::NormalEnd].into_iter().enumerate()
    {
        let script = format!("echo $PPID; $0 lock l{number} --ttl 1m -- sh -c \"$1\" & read end");
        let mut command = command();
        command
            .env("QUORATE_ENDPOINTS", &cluster.endpoints)
            .args(["pool", "run", "gpus", "--amount", "gpu=1"]);
        command.args(["--", "sh", "-c", &script, env!("CARGO_BIN_EXE_quorate"), trainer]);
        let (mut running, input) = Running::with_input(&mut command);
        let [supervisor, trainer] = [(); 2].map(|()| running.line().unwrap().parse().unwrap());

        match scenario {
            Scenario::Stop => {
                let id = cluster.json(&["allocation", "list"]).remove(0)["id"].clone();
                cluster.run(&["allocation", "release", id.as_str().unwrap()]).text(0);
                assert_eq!(running.line().as_deref(), Some("saving"));
                // It may have exited already on a slow machine, but it is not reaped yet.
                signal(running.child.id(), Signal::TERM);
                assert_eq!(running.line().as_deref(), Some("saved"));
            }
            Scenario::SupervisorKilled => signal(supervisor, Signal::KILL),
            _ => drop(input),
        }
        running.ended();
        assert!(!runs(trainer), "{scenario:?}");
    }
}
