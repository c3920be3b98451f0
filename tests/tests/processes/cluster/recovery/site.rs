//! Four machines, numbered from 1, and the commands that an operator types there.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use quorate_node::config::ReservedPort;
use quorate_testkit::internal::until_blocking;
use quorate_tests::{cluster::binary, story::MountPoints};
use serde_json::Value;

pub(crate) struct Site {
    mounts: MountPoints,
    dir: tempfile::TempDir,
    /// For peers and for clients.
    ports: [[ReservedPort; 2]; 4],
    commands: AtomicUsize,
}

impl Site {
    /// The first `count` machines are the seeds. Machine N has the file `N.toml` and the data directory `data/N`.
    pub(crate) fn with_seeds(count: usize) -> Self {
        Self::new(|site, _| {
            let seeds: Vec<_> = (1..=count).map(|machine| site.peer(machine)).collect();
            format!("[cluster]\nseeds = {seeds:?}")
        })
    }

    /// Machines 1 to 3 are the initial members.
    pub(crate) fn with_ids() -> Self {
        Self::new(|site, machine| {
            let members = [1, 2, 3].map(|id| {
                format!(
                    "{{ id = {id}, peer = '{}', client = '{}' }}",
                    site.peer(id),
                    site.client(id)
                )
            });
            format!("id = {machine}\n[cluster]\ninitial_members = [{}]", members.join(", "))
        })
    }

    fn new(membership: impl Fn(&Self, usize) -> String) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mounts = MountPoints::create(&dir.path().join("data"), quorate_skip::platform).unwrap();
        let ports = [(); 4].map(|()| [(); 2].map(|()| ReservedPort::new().unwrap()));
        let site = Self { mounts, dir, ports, commands: 0.into() };
        for machine in 1..=4 {
            let (peer, client, data) =
                (site.peer(machine), site.client(machine), site.data(machine));
            let text = format!(
                "[listen]\npeer = '{peer}'\nclient = '{client}'\nmetrics = '127.0.0.1:0'\n\
                 [node]\ndata_dir = {data:?}\n{}",
                membership(&site, machine)
            );
            fs::write(site.path(&format!("{machine}.toml")), text).unwrap();
        }
        site
    }

    pub(crate) fn peer(&self, machine: usize) -> String {
        self.ports[machine - 1][0].address().to_string()
    }

    pub(crate) fn client(&self, machine: usize) -> String {
        self.ports[machine - 1][1].address().to_string()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn data(&self, machine: usize) -> PathBuf {
        self.path(&format!("data/{machine}"))
    }

    /// Leaves only `lost+found`.
    pub(crate) fn wipe(&self, machine: usize) {
        self.succeed(&format!(
            "find data/{machine} -mindepth 1 -maxdepth 1 ! -name lost+found -exec rm -r {{}} +"
        ));
    }

    /// Starts a shell command, in which `quorate` talks to machines 1 to 3.
    pub(crate) fn start(&self, line: &str) -> Process {
        let number = self.commands.fetch_add(1, Ordering::Relaxed);
        let [stdout, stderr] = ["out", "err"].map(|kind| self.path(&format!("{number}.{kind}")));
        let line = line.replace("quorate ", "\"$0\" --timeout 60s ");
        let mut shell = self.mounts.command(Path::new("bash"));
        shell.args(["-o", "pipefail", "-c", &line]).arg(binary().unwrap()).current_dir(&self.dir);
        shell.env("QUORATE_ENDPOINTS", [1, 2, 3].map(|machine| self.client(machine)).join(","));
        shell.stdout(File::create(&stdout).unwrap()).stderr(File::create(&stderr).unwrap());
        Process { child: shell.stdin(Stdio::null()).spawn().unwrap(), stdout, stderr }
    }

    pub(crate) fn serve(&self, machine: usize) -> Process {
        self.start(&format!("exec quorate serve --config {machine}.toml"))
    }

    /// Returns the standard output.
    #[track_caller]
    pub(crate) fn succeed(&self, line: &str) -> String {
        self.start(line).succeeds()
    }

    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Vec<Value> {
        let output = self.succeed(&format!("{line} --output json"));
        output.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Waits until a machine lists this many voters.
    #[track_caller]
    pub(crate) fn await_voters(&self, machine: usize, count: usize) {
        let list = format!("quorate member list --endpoints {}", self.client(machine));
        until_blocking("the voters", || self.succeed(&list).matches(" voter ").count() == count);
    }

    /// Reads a key through one machine.
    #[track_caller]
    pub(crate) fn get(&self, machine: usize, key: &str) -> String {
        let get = format!("quorate kv get {key} --endpoints {}", self.client(machine));
        self.succeed(&get).trim().to_owned()
    }

    /// Starts machines 1 to 3, which then all have `orders` = 7.
    pub(crate) fn form(&self) -> [Process; 3] {
        let running = [1, 2, 3].map(|machine| self.serve(machine));
        self.succeed("quorate kv put orders 7");
        assert_eq!([1, 2, 3].map(|machine| self.get(machine, "orders")), ["7"; 3]);
        running
    }
}

/// A command. Dropping it is a crash.
pub(crate) struct Process {
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Process {
    pub(crate) fn stdout(&self) -> String {
        fs::read_to_string(&self.stdout).unwrap()
    }

    pub(crate) fn stderr(&self) -> String {
        fs::read_to_string(&self.stderr).unwrap()
    }

    #[track_caller]
    pub(crate) fn succeeds(mut self) -> String {
        assert_eq!(self.code(), Some(0));
        self.stdout()
    }

    #[track_caller]
    pub(crate) fn fails(mut self, code: i32, says: &str) {
        assert_eq!(self.code(), Some(code));
        assert!(self.stderr().contains(says), "it does not say {says:?}");
    }

    /// Waits until this coordinator says that it waits beside a rival cluster.
    #[track_caller]
    pub(crate) fn waits(mut self) -> Self {
        let reason = "waits for an operator: its cluster was replaced";
        until_blocking("it says why it waits", || self.stderr().contains(reason));
        assert_eq!(self.child.try_wait().unwrap(), None);
        self
    }

    #[track_caller]
    pub(crate) fn code(&mut self) -> Option<i32> {
        until_blocking("the command ends", || self.child.try_wait().unwrap()).code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if thread::panicking() {
            eprintln!("--- {}\n{}{}", self.stdout.display(), self.stdout(), self.stderr());
        }
    }
}
