//! The remedy that a message names works, with seeds and with member ids. Each is taken from the message and run.

use std::{fs, path::Path};

use quorate_node::config::ReservedPort;
use quorate_testkit::internal::until_blocking;
use serde_json::Value;

use crate::harness::{Ran, Running, command, run};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Seeds,
    Ids,
}

/// Four machines, each with its own file. The first three found the cluster.
struct Site {
    mode: Mode,
    dir: tempfile::TempDir,
    peers: [ReservedPort; 4],
    clients: [ReservedPort; 4],
    running: [Option<Running>; 4],
}

impl Site {
    fn start(mode: Mode) -> Self {
        let ports = || [(); 4].map(|()| ReservedPort::new().unwrap());
        let dir = tempfile::tempdir().unwrap();
        let mut site =
            Self { mode, dir, peers: ports(), clients: ports(), running: Default::default() };
        let member = |at: usize| {
            format!(
                "{{ id = {}, peer = '{}', client = '{}' }}",
                at + 1,
                site.peer(at),
                site.client(at)
            )
        };
        let cluster = match mode {
            Mode::Seeds => format!("seeds = {:?}", [0, 1, 2].map(|at| site.peer(at))),
            Mode::Ids => format!("initial_members = [{}]", [0, 1, 2].map(member).join(", ")),
        };
        for machine in 0..4 {
            site.configure(machine, (mode == Mode::Ids).then_some(machine as u64 + 1), &cluster);
        }
        for machine in 0..3 {
            site.serve(machine);
        }
        site.await_states(&["voter"; 3]);
        site.run(&["kv", "put", "orders", "7"]).text(0);
        site
    }

    fn peer(&self, machine: usize) -> String {
        self.peers[machine].address().to_string()
    }

    fn client(&self, machine: usize) -> String {
        self.clients[machine].address().to_string()
    }

    fn file(&self, machine: usize) -> String {
        self.dir.path().join(format!("{machine}.toml")).display().to_string()
    }

    fn data(&self, machine: usize) -> std::path::PathBuf {
        self.dir.path().join(format!("data{machine}"))
    }

    fn configure(&self, machine: usize, id: Option<u64>, cluster: &str) {
        let id = id.map(|id| format!("id = {id}")).unwrap_or_default();
        let text = format!(
            "[node]\n{id}\ndata_dir = '{}'\n[listen]\npeer = '{}'\nclient = '{}'\nmetrics = '127.0.0.1:0'\n[cluster]\n{cluster}",
            self.data(machine).display(),
            self.peer(machine),
            self.client(machine)
        );
        fs::write(self.file(machine), text).unwrap();
    }

    fn serve(&mut self, machine: usize) {
        let arguments = ["serve", "--config", &self.file(machine), "--log", "warn"];
        self.running[machine] = Some(Running::start(command().args(arguments)));
    }

    fn run(&self, args: &[&str]) -> Ran {
        run(&self.client(0), args, b"")
    }

    /// Runs the first command in backticks that begins with `start`.
    #[track_caller]
    fn follow(&self, message: &str, start: &str) -> Running {
        let advice = message.split('`').find(|part| part.starts_with(start));
        let advice = advice.unwrap_or_else(|| panic!("no `{start}` in {message}"));
        let words = advice.split(' ').skip(1);
        Running::start(command().env("QUORATE_ENDPOINTS", self.client(0)).args(words))
    }

    #[track_caller]
    fn await_states(&self, expected: &[&str]) -> Vec<Value> {
        until_blocking(&format!("{:?}: the members {expected:?}", self.mode), || {
            let ran = self.run(&["member", "list", "-o", "json"]);
            let rows = (ran.code == Some(0)).then(|| ran.json())?;
            rows.iter().map(|row| &row["state"]).eq(expected.iter().copied()).then_some(rows)
        })
    }

    /// Waits until a machine is one of three voters again, and has the data.
    #[track_caller]
    fn await_return(&self, machine: usize) {
        until_blocking("the value", || {
            run(&self.client(machine), &["kv", "get", "orders"], b"").stdout == b"7\n"
        });
        until_blocking("three running voters", || {
            self.run(&["status"]).stderr.contains("tolerates 1 failure: 3 of 3 voters run")
        });
        self.await_states(&["voter"; 3]);
    }

    /// Starts a machine that must refuse, and does what its error says.
    #[track_caller]
    fn repair(&mut self, machine: usize, cause: &str) {
        let refused = self.run(&["serve", "--config", &self.file(machine), "--log", "error"]);
        assert!(refused.code == Some(1) && refused.stderr.contains(cause), "{refused:?}");

        let note = self.data(machine).join("member.toml");
        let former = fs::read(&note).ok();
        let mut rejoin = self.follow(&refused.stderr, "quorate member rejoin");
        match self.mode {
            Mode::Seeds => assert!(rejoin.ended().success()),
            Mode::Ids => {
                until_blocking("a new id", || fs::read(&note).is_ok_and(|now| Some(now) != former))
            }
        }
        self.serve(machine);
        assert!(rejoin.ended().success());
        self.await_return(machine);
    }
}

fn empty_file(path: &Path) {
    fs::OpenOptions::new().write(true).open(path).unwrap().set_len(0).unwrap();
}

fn lost_data_is_replaced(mode: Mode) {
    let mut site = Site::start(mode);
    site.running[2] = None;
    empty_file(&site.data(2).join("journal"));
    site.repair(2, "corrupt");
    assert!(site.data(2).join("removed-1/identity").exists(), "nothing is deleted");

    site.running[2] = None;
    for name in ["identity", "identity.copy"] {
        fs::remove_file(site.data(2).join(name)).unwrap();
    }
    site.repair(2, "corrupt");

    site.running[1] = None;
    fs::remove_dir_all(site.data(1)).unwrap();
    if mode == Mode::Seeds {
        site.serve(1);
        site.await_return(1);
    } else {
        site.repair(1, "lost or wiped");
    }
}

fn weak_clusters_are_repaired(mode: Mode) {
    let mut site = Site::start(mode);
    let addresses = ["--peer", &site.peer(3), "--client", &site.client(3)];
    let added = site.run(&[&["member", "add"], &addresses[..]].concat());
    assert!(added.text(0).contains("node.id = 4 and cluster.join"), "{added:?}");
    site.configure(3, Some(4), &format!("join = ['{}']", site.peer(0)));
    site.serve(3);
    site.await_states(&["voter", "voter", "voter", "learner"]);

    let status = site.run(&["status", "-o", "json"]).json();
    let row = status.iter().find(|row| row["endpoint"] == site.client(2)).unwrap();
    site.running[2] = None;
    let warning = until_blocking("a warning", || {
        Some(site.run(&["status"]).stderr).filter(|says| says.contains("could tolerate 1"))
    });
    until_blocking("the promotion", || {
        site.follow(&warning, "quorate member promote").ended().success()
    });
    let warning = warning.replace("remove ID", &format!("remove {}", row["member_id"]));
    assert!(site.follow(&warning, "quorate member remove").ended().success());
    site.await_return(3);
}

#[test]
#[ignore = "slow"]
fn with_seeds_the_remedies_for_lost_data_work() {
    lost_data_is_replaced(Mode::Seeds);
}

#[test]
#[ignore = "slow"]
fn with_ids_the_remedies_for_lost_data_work() {
    lost_data_is_replaced(Mode::Ids);
}

#[test]
#[ignore = "slow"]
fn the_remedies_for_a_weak_cluster_work() {
    weak_clusters_are_repaired(Mode::Seeds);
    weak_clusters_are_repaired(Mode::Ids);
}

#[test]
#[ignore = "slow"]
fn remove_add_and_a_start_with_seeds_leave_no_ghost() {
    let mut site = Site::start(Mode::Seeds);
    let members = site.await_states(&["voter"; 3]);
    let old = members.iter().find(|row| row["peer_address"] == site.peer(2)).unwrap();
    site.running[2] = None;
    let old = old["member_id"].to_string();
    until_blocking("the removal", || site.run(&["member", "remove", &old]).code == Some(0));
    // The address need not be spelled as in the seeds.
    let peer = site.peer(2).replace("127.0.0.1", "localhost");
    site.run(&["member", "add", "--peer", &peer, "--client", &site.client(2)]).text(0);

    fs::remove_dir_all(site.data(2)).unwrap();
    site.serve(2);
    site.await_return(2);
}

#[test]
#[ignore = "slow"]
fn data_is_not_set_aside_while_it_may_be_all_that_is_left() {
    let mut site = Site::start(Mode::Seeds);
    let rejoin = ["member", "rejoin", "--config", &site.file(2)];
    site.run(&rejoin).fails(1, &["in use", "nothing was changed"]);
    site.running[1] = None;
    site.running[2] = None;
    site.run(&rejoin).fails(4, &["no quorum", "nothing was changed"]);
    assert!(site.data(2).join("journal").exists());
}
