//! Coordinators with `cluster.seeds`, on real sockets and disks: as `quorate serve`, and embedded.

use std::{fs, path::PathBuf, time::Duration};

use quorate_core::Name;
use quorate_node::{
    Node, StartError,
    config::{Config, ReservedPort, SecurityMode},
    internal::{Sockets, serve},
};
use quorate_testkit::internal::{DEADLINE, until_blocking};
use serde_json::Value;
use tokio::{net::TcpListener, runtime::Runtime, sync::watch, task::JoinHandle};

use crate::harness::{NOWHERE, Ran, Running, command, run};

/// Four machines with one configuration file. The first three are the seeds.
pub(crate) struct Site {
    dir: tempfile::TempDir,
    pub(crate) peers: [ReservedPort; 4],
    pub(crate) clients: [ReservedPort; 4],
    pub(crate) http: [ReservedPort; 4],
}

impl Site {
    pub(crate) fn new() -> Self {
        let ports = || [(); 4].map(|()| ReservedPort::new().unwrap());
        let site = Self {
            dir: tempfile::tempdir().unwrap(),
            peers: ports(),
            clients: ports(),
            http: ports(),
        };
        let (listen, seeds) = ("[listen]\nmetrics = '127.0.0.1:0'", site.seeds());
        fs::write(site.path("all.toml"), format!("{listen}\n[cluster]\nseeds = {seeds:?}"))
            .unwrap();
        site
    }

    pub(crate) fn seeds(&self) -> Vec<String> {
        self.peers[..3].iter().map(|port| format!("localhost:{}", port.address().port())).collect()
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    pub(crate) fn data(&self, machine: usize) -> PathBuf {
        self.dir.path().join(format!("data{machine}"))
    }

    pub(crate) fn serve(&self, machine: usize) -> Running {
        self.serve_with(machine, &[])
    }

    pub(crate) fn serve_with(&self, machine: usize, variables: &[(&str, &str)]) -> Running {
        let mut serve = self.command(machine);
        Running::start(serve.envs(variables.iter().copied()).args(["--log", "warn"]))
    }

    /// The command that runs a machine's coordinator.
    pub(crate) fn command(&self, machine: usize) -> std::process::Command {
        let mut serve = command();
        serve
            .args(["serve", "--config", &self.path("all.toml")])
            .env("QUORATE_DATA_DIR", self.data(machine))
            .env("QUORATE_LISTEN_METRICS", self.http[machine].address().to_string())
            .env("QUORATE_LISTEN_PEER", self.peers[machine].address().to_string())
            .env("QUORATE_LISTEN_CLIENT", self.clients[machine].address().to_string());
        serve
    }

    /// Runs a command against one machine.
    pub(crate) fn run(&self, machine: usize, args: &[&str]) -> Ran {
        run(&self.clients[machine].address().to_string(), args, b"")
    }

    pub(crate) fn json(&self, machine: usize, args: &[&str]) -> Option<Vec<Value>> {
        let ran = self.run(machine, &[&["--output", "json"], args].concat());
        (ran.code == Some(0)).then(|| ran.json())
    }

    /// Waits until machine 0 lists this many voters and learners, the highest with this id.
    #[track_caller]
    pub(crate) fn await_members(&self, voters: usize, learners: usize, highest: u64) -> Vec<Value> {
        until_blocking("the members", || {
            let rows = self.json(0, &["member", "list"])?;
            let count = |state: &str| rows.iter().filter(|row| row["state"] == state).count();
            let found = (count("voter"), count("learner"), rows.last()?["member_id"].as_u64()?);
            (found == (voters, learners, highest)).then_some(rows)
        })
    }

    #[track_caller]
    pub(crate) fn await_value(&self, machine: usize, key: &str, value: &str) {
        until_blocking("the value", || {
            let ran = self.run(machine, &["kv", "get", key]);
            (ran.code == Some(0)).then(|| assert_eq!(ran.text(0).trim(), value))
        });
    }

    fn embedded(&self, machine: usize) -> Config {
        Config::seeded(Name::new("quorate").unwrap(), self.data(machine), self.seeds())
    }

    /// Starts a coordinator in this process. Only machine 0 has a client socket.
    fn embed(&self, runtime: &Runtime, machine: usize, server: Config) -> Starting {
        let bind = |port: &ReservedPort| runtime.block_on(TcpListener::bind(port.address()));
        let peer = until_blocking("a free port", || bind(&self.peers[machine]).ok());
        let client = (machine == 0).then(|| bind(&self.clients[0]).unwrap());
        let (report, waits_for) = watch::channel(String::new());
        let sockets = Sockets::new(peer, client, None);
        let serving = serve(server, sockets, runtime.handle().clone(), report);
        Starting { task: runtime.spawn(serving), waits_for }
    }
}

struct Starting {
    task: JoinHandle<Result<Node, StartError>>,
    waits_for: watch::Receiver<String>,
}

impl Starting {
    fn finish(self, runtime: &Runtime) -> Result<Node, StartError> {
        let started = runtime.block_on(async { tokio::time::timeout(DEADLINE, self.task).await });
        started.unwrap_or_else(|_| panic!("it waits for {}", *self.waits_for.borrow())).unwrap()
    }

    #[track_caller]
    fn await_reason(&self, text: &str) {
        let mut last = String::new();
        until_blocking(text, || {
            let reason = self.waits_for.borrow().clone();
            if reason != last {
                eprintln!("waiting for {reason}");
            }
            last = reason;
            last.contains(text)
        });
    }

    fn cancel(self, runtime: &Runtime) {
        self.task.abort();
        drop(runtime.block_on(self.task));
    }
}

#[test]
#[ignore = "slow"]
fn one_file_founds_joins_and_rejoins() {
    let site = Site::new();
    let file = site.path("all.toml");
    assert!(
        site.run(0, &["config", "check", &file]).text(0).contains("any coordinator of cluster")
    );

    let _first = [site.serve(0), site.serve(1)];
    until_blocking("status names the missing seed", || {
        let says = site.run(0, &["status"]).stderr;
        says.contains("being formed") && says.contains(&site.seeds()[2])
    });
    let third = site.serve(2);
    site.await_members(3, 0, 3);
    site.run(0, &["kv", "put", "orders", "7"]).text(0);
    let mut fourth = site.serve(3);
    site.await_members(3, 1, 4);

    drop(third);
    fs::remove_dir_all(site.data(2)).unwrap();
    let _third = site.serve(2);
    // The fourth may hold the vote meanwhile, if it was still starting.
    let seed = until_blocking("the seed's vote", || {
        site.await_members(3, 1, 5).pop().filter(|member| member["state"] == "voter")
    });
    assert_eq!(seed["peer_address"], site.seeds()[2]);
    site.await_value(2, "orders", "7");

    site.run(0, &["member", "remove", "4"]).text(0);
    assert_eq!(fourth.ended().code(), Some(1));
    let _fourth = site.serve(3);
    site.await_members(3, 1, 6);
    site.await_value(3, "orders", "7");
    assert!(site.data(3).join("removed-1/identity").exists());
}

#[test]
#[ignore = "slow"]
fn a_backup_restored_with_initial_members_starts_with_seeds() {
    let site = Site::new();
    let running = [0, 1, 2].map(|machine| site.serve(machine));
    site.await_members(3, 0, 3);
    site.run(0, &["kv", "put", "orders", "7"]).text(0);
    let backup = site.path("backup");
    site.run(0, &["snapshot", "save", &backup]).text(0);
    drop(running);
    let restore = ["snapshot", "restore", &backup].map(str::to_owned);
    let run_restore = |files: &[String]| {
        let files = files.iter().flat_map(|file| ["--config", file]);
        site.run(0, &restore.iter().map(String::as_str).chain(files).collect::<Vec<_>>())
    };

    let members = [0, 1, 2].map(|at| {
        let (id, peer, client) = (at + 1, &site.seeds()[at], site.clients[at].address());
        format!("{{ id = {id}, peer = '{peer}', client = '{client}' }}")
    });
    let files = [0, 1, 2].map(|at| {
        fs::remove_dir_all(site.data(at)).unwrap();
        let (id, dir, members) = (at + 1, site.data(at), members.join(", "));
        let node = format!("[node]\nid = {id}\ndata_dir = '{}'", dir.display());
        let file = site.path(&format!("restore{at}.toml"));
        fs::write(&file, format!("{node}\n[cluster]\ninitial_members = [{members}]")).unwrap();
        file
    });
    run_restore(&files).text(0);
    // The third seed has lost the restored data, too.
    fs::remove_dir_all(site.data(2)).unwrap();
    let _running = [0, 1, 2].map(|machine| site.serve(machine));
    site.await_members(3, 0, 4);
    site.await_value(2, "orders", "7");
}

#[test]
#[ignore = "slow"]
fn members_without_a_client_address_are_listed_and_checked() {
    let (site, runtime) = (Site::new(), Runtime::new().unwrap());
    let starting = [0, 1, 2].map(|at| site.embed(&runtime, at, site.embedded(at)));
    let [first, second, third] = starting.map(|it| it.finish(&runtime).unwrap());
    let members = site.await_members(3, 0, 3);
    assert_eq!(members.iter().filter(|row| row["client_address"] == "").count(), 2);

    let (second_id, third_id) = (second.coordinator().member_id(), third.coordinator().member_id());
    site.run(0, &["member", "transfer", &second_id.to_string()]).text(0);
    let role_of = |rows: &[Value], id: u64| {
        rows.iter().find(|row| row["member_id"] == id).map(|row| row["role"].clone())
    };
    until_blocking("status shows all three", || {
        let rows = site.json(0, &["status"])?;
        let count = |role: &str| rows.iter().filter(|row| row["role"] == role).count();
        (count("leader") == 1 && count("follower") == 2).then_some(())
    });
    assert!(!site.run(0, &["health"]).text(0).contains("member_unheard"));

    runtime.block_on(third.shutdown());
    until_blocking("status shows the stopped member", || {
        (role_of(&site.json(0, &["status"])?, third_id.get())? == "unreachable").then_some(())
    });
    runtime.block_on(second.shutdown());
    runtime.block_on(first.shutdown());
}

#[test]
#[ignore = "slow"]
fn a_start_can_be_cancelled_at_any_moment() {
    let (site, runtime) = (Site::new(), Runtime::new().unwrap());
    let waiting = site.embed(&runtime, 1, site.embedded(1));
    waiting.await_reason("all seeds");
    waiting.cancel(&runtime);

    let mut alone = site.embedded(1);
    alone.seeds.as_mut().unwrap().addresses.clear();
    for delay_ms in [0, 1, 2, 4, 8, 16, 32, 64, 128, 256] {
        let starting = site.embed(&runtime, 1, alone.clone());
        std::thread::sleep(Duration::from_millis(delay_ms));
        starting.cancel(&runtime);
        let dir = site.data(1);
        until_blocking("a free data directory", || quorate_storage::check_unused(&dir).ok());
    }
    let node = site.embed(&runtime, 1, alone).finish(&runtime).unwrap();
    until_blocking("a leader", || node.coordinator().status().leader);
    runtime.block_on(node.shutdown());
}

#[test]
#[ignore = "slow"]
fn with_tls_only_a_member_certificate_can_join() {
    let (site, runtime) = (Site::new(), Runtime::new().unwrap());
    let certificates = site.path("certificates");
    let issue = |args: &[&str]| {
        run(NOWHERE, &[&["certificate"], args, &["--dir", &certificates]].concat(), b"").text(0);
    };
    issue(&["init"]);
    issue(&["member", "node", "--address", "127.0.0.1"]);
    issue(&["client", "alice"]);
    issue(&["worker", "w1", "--address", "127.0.0.1"]);
    let secured = |machine, name: &str, members: &[&str]| {
        let mut server = site.embedded(machine);
        server.seeds.as_mut().unwrap().addresses = site.seeds()[1..2].to_vec();
        let file = |name: &str| PathBuf::from(&certificates).join(name);
        let security = &mut server.security;
        (security.mode, security.ca) = (Some(SecurityMode::Tls), file("ca.pem"));
        security.certificate = file(&format!("{name}.pem"));
        security.key = file(&format!("{name}.key"));
        security.members = members.iter().map(|name| (*name).to_owned()).collect();
        server
    };
    let seed = site.embed(&runtime, 1, secured(1, "node", &["node"])).finish(&runtime).unwrap();

    for name in ["alice", "w1"] {
        let refused = site.embed(&runtime, 3, secured(3, name, &["node"])).finish(&runtime);
        let error = refused.err().unwrap().to_string();
        assert!(error.contains("cannot be one of security.members"), "{error}");
    }
    // Listing itself in its own configuration does not help.
    let worker = site.embed(&runtime, 3, secured(3, "w1", &["node", "w1"]));
    worker.await_reason("security.members");
    worker.cancel(&runtime);
    let plain = site.embed(&runtime, 3, site.embedded(3));
    plain.await_reason("TLS");
    plain.cancel(&runtime);
    assert_eq!(quorate_replica::members::list(&seed.coordinator().view()).len(), 1);

    let member = site.embed(&runtime, 3, secured(3, "node", &["node"])).finish(&runtime).unwrap();
    assert_eq!(member.coordinator().member_id().get(), 2);
    runtime.block_on(member.shutdown());
    runtime.block_on(seed.shutdown());
}

#[test]
#[ignore = "slow"]
fn seeds_with_client_ports_are_named_briefly() {
    let site = Site::new();
    let seeds = [0, 1, 2].map(|machine| site.clients[machine].address().to_string()).join(",");
    let _running = [0, 1, 2].map(|at| site.serve_with(at, &[("QUORATE_CLUSTER_SEEDS", &seeds)]));
    let says = until_blocking("the mistake is named for all seeds", || {
        let says = site.run(0, &["status"]).stderr;
        (says.matches(" (").count() == 1 && says.contains("not listen.client")).then_some(says)
    });
    assert!(says.len() < 500, "{says}");
}

#[test]
#[ignore = "slow"]
fn the_fault_tolerance_is_the_same_through_a_follower_that_alone_is_reachable() {
    let site = Site::new();
    // Nothing listens at the advertised addresses, as if only one port were forwarded.
    let mut running = [0, 1, 2].map(|machine| {
        let nowhere = format!("127.0.0.1:{}", machine + 1);
        Some(site.serve_with(machine, &[("QUORATE_ADVERTISE_CLIENT", &nowhere)]))
    });
    site.await_members(3, 0, 3);
    let tolerated = |machine: usize| {
        let rows = site.json(machine, &["status"])?;
        rows[0]["failures_tolerated"].as_u64()
    };
    until_blocking("one failure is tolerated", || (0..3).all(|at| tolerated(at) == Some(1)));
    for machine in 0..3 {
        assert!(!site.run(machine, &["health"]).stderr.contains("no failure"));
    }

    running[2] = None;
    until_blocking("none is tolerated", || (0..2).all(|at| tolerated(at) == Some(0)));
}
