//! Starts the command, and clusters with it; everything that was started ends with its owner.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader, Write},
    net::SocketAddr,
    path::Path,
    process::{Child, ChildStdin, Command, ExitStatus, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    thread,
};

use quorate_node::config::ReservedPort;
use quorate_testkit::internal::{DEADLINE, until_blocking};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// An endpoint at which nobody listens: the port of the TCP port service multiplexer.
pub(crate) const NOWHERE: &str = "127.0.0.1:1";

/// Part of the warning that `bench` and `serve` give in a debug build.
pub(crate) const NOT_OPTIMISED: &str = "this binary is not optimised";

/// A network file: two processes, one sending to the other.
pub(crate) const NETWORK: &str = "\
[[processes]]
id = \"a\"
component = \"test\"

[[processes]]
id = \"b\"
component = \"test\"

[[connections]]
from = \"a\"
to = \"b\"
";

/// The binary under test, without the environment's settings.
pub(crate) fn command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    // Without a label, watch shows no line for who made a change.
    command.env_remove("QUORATE_ENDPOINTS").env_remove("RUST_LOG").env("QUORATE_LABEL", "");
    command
}

/// What a run of the command came to.
#[derive(Debug)]
pub(crate) struct Ran {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
}

impl Ran {
    /// Its output as text, after checking its exit code.
    #[track_caller]
    pub(crate) fn text(&self, code: i32) -> &str {
        assert_eq!(self.code, Some(code), "{self:?}");
        std::str::from_utf8(&self.stdout).expect("text on standard output")
    }

    /// Its output as JSON lines, after checking that it succeeded.
    #[track_caller]
    pub(crate) fn json(&self) -> Vec<Value> {
        let lines = self.text(0).lines();
        lines.map(|line| serde_json::from_str(line).expect("a JSON object a line")).collect()
    }

    /// Checks its exit code and that its error says all of these.
    #[track_caller]
    pub(crate) fn fails(&self, code: i32, says: &[&str]) {
        assert_eq!(self.code, Some(code), "{self:?}");
        // Progress, and the warning of a debug build, come before the error.
        let mut lines = self.stderr.lines().filter(|line| !line.contains(NOT_OPTIMISED));
        let first = lines.find(|line| !line.starts_with("keys moved: "));
        assert!(first.is_some_and(|line| line.starts_with("error: ")), "{self:?}");
        says.iter().for_each(|text| assert!(self.stderr.contains(text), "no {text:?}: {self:?}"));
    }
}

/// Runs the command to its end.
pub(crate) fn run(endpoints: &str, args: &[&str], stdin: &[u8]) -> Ran {
    let mut child = command()
        .env("QUORATE_ENDPOINTS", endpoints)
        // Longer than the default, since tests share their cores.
        .args(["--timeout", "20s"])
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command starts");
    // A command that does not read its input closes it.
    let _ = child.stdin.take().expect("piped").write_all(stdin);
    let (pid, (done, ended)) = (child.id(), channel::<()>());
    // Dropping `done` ends the wait; a command that hangs is killed, and its exit code shows it.
    thread::spawn(move || {
        if ended.recv_timeout(DEADLINE) == Err(RecvTimeoutError::Timeout) {
            signal(pid, Signal::KILL);
        }
    });
    let output = child.wait_with_output().expect("the command ends");
    drop(done);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    Ran { code: output.status.code(), stdout: output.stdout, stderr }
}

/// A long-running command whose output is read line by line.
pub(crate) struct Running {
    pub(crate) child: Child,
    lines: Receiver<String>,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        Self::start_on(command, Stdio::null())
    }

    /// With something to write to its standard input.
    pub(crate) fn with_input(command: &mut Command) -> (Self, ChildStdin) {
        let mut running = Self::start_on(command, Stdio::piped());
        let input = running.child.stdin.take().expect("piped");
        (running, input)
    }

    fn start_on(command: &mut Command, stdin: Stdio) -> Self {
        let mut child =
            command.stdin(stdin).stdout(Stdio::piped()).spawn().expect("the command starts");
        let stdout = BufReader::new(child.stdout.take().expect("piped"));
        let (sender, lines) = channel();
        thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        Self { child, lines }
    }

    /// The next line; None at the end of the output.
    #[track_caller]
    pub(crate) fn line(&self) -> Option<String> {
        match self.lines.recv_timeout(DEADLINE) {
            Ok(line) => Some(line),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => panic!("no line within {DEADLINE:?}"),
        }
    }

    /// The next line of JSON for which this holds.
    #[track_caller]
    pub(crate) fn json_where(&self, holds: impl Fn(&Value) -> bool) -> Value {
        loop {
            let line = self.line().expect("the output goes on");
            let value: Value = serde_json::from_str(&line).expect("a JSON object a line");
            if holds(&value) {
                return value;
            }
        }
    }

    /// Asks it to stop, and waits for that.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        signal(self.child.id(), Signal::TERM);
        self.ended()
    }

    /// Waits for its end.
    #[track_caller]
    pub(crate) fn ended(&mut self) -> ExitStatus {
        let child = &mut self.child;
        until_blocking("the command ends", || child.try_wait().expect("a child of ours"))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A cluster that `quorate dev` runs.
pub(crate) struct Cluster {
    pub(crate) running: Running,
    /// The line that says that it serves.
    pub(crate) ready: Value,
    pub(crate) endpoints: String,
    /// Where it has its temporary directory, which it cannot remove when it is killed. Dropped last.
    _temporary: tempfile::TempDir,
}

impl Cluster {
    /// In a temporary directory, on free ports.
    pub(crate) fn start() -> Self {
        let cluster = Self::start_with(&["--base-port", "0"]);
        // The first revision, which a new cluster writes by itself.
        until_blocking("the initial settings", || {
            let row = cluster.json(&["settings", "get", "split_enabled"]).remove(0);
            row["value"] == 1
        });
        cluster
    }

    /// Leaves the configuration files of a new cluster in `dir`, and returns their ports. While these
    /// are reserved, no other test takes one between two starts.
    pub(crate) fn lay_out(dir: &Path, args: &[&str]) -> Vec<ReservedPort> {
        let place = ["--base-port", "0", "--dir", dir.to_str().expect("UTF-8")];
        assert!(Self::start_with(&[args, &place].concat()).running.stop().success());
        let mut ports = BTreeMap::new();
        for id in 1..=3 {
            fs::remove_dir_all(dir.join(format!("node{id}"))).expect("a data directory");
            let file = dir.join(format!("node{id}.toml"));
            let text = fs::read_to_string(&file).expect("a configuration file");
            let parts = text.split('"').map(|part| match part.parse::<SocketAddr>() {
                Ok(old) => {
                    let reserve = || ReservedPort::new().expect("a free port");
                    ports.entry(old).or_insert_with(reserve).address().to_string()
                }
                Err(_) => part.to_owned(),
            });
            fs::write(file, parts.collect::<Vec<_>>().join("\"")).expect("a writable file");
        }
        ports.into_values().collect()
    }

    pub(crate) fn start_with(args: &[&str]) -> Self {
        Self::start_from(command(), args)
    }

    pub(crate) fn start_from(mut command: Command, args: &[&str]) -> Self {
        let temporary = tempfile::tempdir().expect("a directory");
        command.env("TMPDIR", temporary.path()).args(["--output", "json", "dev"]).args(args);
        let running = Running::start(&mut command);
        let ready = running.json_where(|line| line["event"] == "ready");
        let endpoints = ready["endpoints"].as_array().expect("a list");
        let endpoints: Vec<_> = endpoints.iter().filter_map(Value::as_str).collect();
        let endpoints = endpoints.join(",");
        Self { running, ready, endpoints, _temporary: temporary }
    }

    /// Runs the command against it.
    pub(crate) fn run(&self, args: &[&str]) -> Ran {
        run(&self.endpoints, args, b"")
    }

    pub(crate) fn run_with(&self, args: &[&str], stdin: &[u8]) -> Ran {
        run(&self.endpoints, args, stdin)
    }

    /// Runs the command against it, for JSON.
    #[track_caller]
    pub(crate) fn json(&self, args: &[&str]) -> Vec<Value> {
        self.run(&[&["--output", "json"], args].concat()).json()
    }

    /// Runs `worker register` against it, and returns once the worker has registered.
    pub(crate) fn register(&self, name: &str, args: &[&str]) -> Running {
        register_at(&self.endpoints, name, args).0
    }

    /// The members, as the `ready` line lists them.
    pub(crate) fn members(&self) -> &[Value] {
        self.ready["members"].as_array().expect("a list")
    }

    /// One of [`Cluster::members`].
    pub(crate) fn member(&self, id: u64) -> &Value {
        self.members().iter().find(|member| member["member_id"] == id).expect("a member's id")
    }

    /// Its directory.
    pub(crate) fn dir(&self) -> &Path {
        Path::new(self.ready["dir"].as_str().expect("text"))
    }
}

/// The process id in a line of JSON.
pub(crate) fn pid(line: &Value) -> u32 {
    line["pid"].as_u64().and_then(|pid| u32::try_from(pid).ok()).expect("a process id")
}

/// Runs `worker register`, and returns once it has registered, with the line that says so.
pub(crate) fn register_at(endpoints: &str, name: &str, args: &[&str]) -> (Running, Value) {
    let mut command = command();
    command.env("QUORATE_ENDPOINTS", endpoints).args(["--output", "json"]);
    let worker = Running::start(command.args(["worker", "register", "--name", name]).args(args));
    let registered = worker.json_where(|line| line["type"] == "registered");
    (worker, registered)
}

/// Sends a signal to a process that a test started.
pub(crate) fn signal(pid: u32, signal: Signal) {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).expect("a process id");
    kill_process(pid, signal).expect("the process is there");
}

/// Whether a process runs: it is there, and no zombie.
pub(crate) fn runs(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .is_ok_and(|stat| !stat.rsplit(')').next().is_some_and(|rest| rest.starts_with(" Z")))
}

/// The names of a JSON object's fields.
pub(crate) fn fields(value: &Value) -> Vec<&str> {
    value.as_object().expect("an object").keys().map(String::as_str).collect()
}
