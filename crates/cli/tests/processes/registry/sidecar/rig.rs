//! Sidecars for tests, and a program that relays its lines to the test.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    path::PathBuf,
    sync::{
        Arc, Mutex,
        mpsc::{Receiver, channel},
    },
    thread,
};

use quorate_testkit::internal::{DEADLINE, until_blocking};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{Cluster, NOWHERE, Running, command, signal};

/// A sidecar whose program is a bash script.
pub(super) struct Sidecar {
    pub(super) running: Running,
    dir: TempDir,
}

impl Sidecar {
    pub(super) fn start(cluster: &Cluster, args: &str, script: &str) -> Self {
        let (dir, mut command) = (tempfile::tempdir().unwrap(), command());
        command.args(["--endpoints", &cluster.endpoints, "--timeout", "40s", "sidecar"]);
        command.args(args.split(' ')).args([
            "--",
            "bash",
            "-c",
            &format!("echo $$ >pid; {script}"),
        ]);
        command.env("QUORATE_RUN_DIR", cluster.dir().join("run"));
        command.current_dir(&dir).stderr(fs::File::create(dir.path().join("log")).unwrap());
        Self { running: Running::start(&mut command), dir }
    }

    /// Returns a path in the program's working directory.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn program(&self) -> u32 {
        let read = || fs::read_to_string(self.file("pid")).ok()?.trim().parse().ok();
        until_blocking("the program starts", read)
    }

    pub(super) fn signal(&self, which: Signal) {
        signal(self.running.child.id(), which);
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.file("log")).unwrap()
    }

    #[track_caller]
    pub(super) fn exits(&mut self, code: i32, says: &str) {
        assert_eq!(self.running.ended().code(), Some(code));
        assert!(self.log().contains(says), "no {says:?}");
    }
}

impl Drop for Sidecar {
    fn drop(&mut self) {
        if thread::panicking() {
            drop(std::io::stderr().write_all(self.log().as_bytes()));
        }
    }
}

/// A sidecar for which the test plays the program. `start` and `ping` are answered automatically.
pub(super) struct Scripted {
    pub(super) sidecar: Sidecar,
    events: Receiver<Value>,
    pings: Receiver<Value>,
    replies: Arc<Mutex<TcpStream>>,
}

impl Scripted {
    pub(super) fn start(cluster: &Cluster, args: &str) -> Self {
        Self::start_with(cluster, args, json!({"type": "started", "address": NOWHERE}))
    }

    pub(super) fn start_with(cluster: &Cluster, args: &str, started: Value) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let port = listener.local_addr().unwrap().port();
        let relay = format!("exec 3<>/dev/tcp/127.0.0.1/{port}; cat <&3 & exec cat >&3");
        let sidecar = Sidecar::start(cluster, args, &relay);
        let (stream, _) = until_blocking("the program connects", || listener.accept().ok());
        let replies = Arc::new(Mutex::new(stream.try_clone().unwrap()));
        let ((sender, events), writer) = (channel(), replies.clone());
        let (pinged, pings) = channel();
        thread::spawn(move || {
            let reply = |line: Value| drop(writeln!(writer.lock().unwrap(), "{line}"));
            for line in BufReader::new(stream).lines().map_while(Result::ok) {
                let event: Value = serde_json::from_str(&line).unwrap();
                match event["type"].as_str().unwrap() {
                    "start" => reply(started.clone()),
                    "ping" => {
                        reply(json!({"type": "pong"}));
                        drop(pinged.send(event));
                    }
                    _ => drop(sender.send(event)),
                }
            }
        });
        Self { sidecar, events, pings, replies }
    }

    /// Returns the next ping from now on.
    #[track_caller]
    pub(super) fn ping(&self) -> Value {
        self.pings.try_iter().for_each(drop);
        self.pings.recv_timeout(DEADLINE).unwrap()
    }

    #[track_caller]
    pub(super) fn next(&self) -> Value {
        self.events.recv_timeout(DEADLINE).unwrap()
    }

    /// Returns the next event, which must have this type.
    #[track_caller]
    pub(super) fn receives(&self, kind: &str) -> Value {
        let event = self.next();
        assert_eq!(event["type"], kind, "{event}");
        event
    }

    pub(super) fn send(&self, line: &[u8]) {
        self.replies.lock().unwrap().write_all(&[line, b"\n"].concat()).unwrap();
    }

    /// Sends an event back with another type.
    pub(super) fn reply(&self, kind: &str, mut event: Value) {
        event["type"] = kind.into();
        self.send(event.to_string().as_bytes());
    }
}
