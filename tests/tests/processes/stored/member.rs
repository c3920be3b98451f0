//! One coordinator on released data: a process of the command, and commands typed to it.
//!
//! It listens on an address of its own, whatever the data says: a lone member reaches nobody.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU16, Ordering},
};

use anyhow::{Context as _, Result, bail, ensure};
use quorate_node::config::Config;
use quorate_tests::{
    cluster::binary,
    command::{Ran, finish},
    upgrade::worker::{TTL, WorkerProcess, command_in},
    wait::{NotYet, try_until_blocking, until_ok},
};
use serde_json::Value;
use tempfile::TempDir;

use crate::stored::{data_dir, dated::DatedNode, http};

/// The configuration with which the data was made, without where the member listens.
pub(crate) const CONFIG: &str = "member.toml";

/// A member's memory limit is part of the state and its hash, so it must not depend on the machine.
const MEMORY_BYTES: u64 = 512 << 20;
/// The feature level from which members report it.
const QUOTAS_LEVEL: u64 = 8;

/// Members in this process: each has ports of its own.
static COUNT: AtomicU16 = AtomicU16::new(0);

/// A folder with a member's files, and its process while it runs.
pub(crate) struct Member {
    folder: TempDir,
    client: SocketAddr,
    peer: SocketAddr,
    metrics: SocketAddr,
    process: Option<Child>,
    /// Runs instead of the process after [`Member::start_at`].
    dated: Option<DatedNode>,
    first_status: Value,
}

impl Member {
    /// A folder with the configuration and the files that the recorded commands name. Nothing runs.
    pub(crate) fn prepare() -> Result<Self> {
        Self::prepare_with(&["files"])
    }

    /// The same with the files of other folders of `tests/data/released`. A later file replaces an
    /// earlier one of the same name, including the configuration.
    pub(crate) fn prepare_with(folders: &[&str]) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("quorate-released-").tempdir()?;
        fs::copy(data_dir().join(CONFIG), folder.path().join(CONFIG))?;
        for files in folders {
            for file in fs::read_dir(data_dir().join(files))? {
                let file = file?;
                fs::copy(file.path(), folder.path().join(file.file_name()))?;
            }
        }
        let [_, a, b, c] = std::process::id().to_be_bytes();
        // Process ids have 22 bits, so `Cluster` uses 127.1 to 127.64. Stories use 127.128 and above.
        let own = Ipv4Addr::new(127, 65 + a % 63, b, c);
        let port = 7400 + 10 * COUNT.fetch_add(1, Ordering::Relaxed);
        let [client, peer, metrics] = [port, port + 1, port + 2].map(|port| (own, port).into());
        let member = Self {
            folder,
            client,
            peer,
            metrics,
            process: None,
            dated: None,
            first_status: Value::Null,
        };
        for (key, address) in [("client", client), ("peer", peer), ("metrics", metrics)] {
            member.configure("listen", key, address.to_string())?;
        }
        Ok(member)
    }

    /// Sets a key of the configuration, for the next start.
    pub(crate) fn configure(
        &self,
        section: &str,
        key: &str,
        value: impl Into<toml::Value>,
    ) -> Result<()> {
        let path = self.folder().join(CONFIG);
        let mut config: toml::Table = fs::read_to_string(&path)?.parse()?;
        let keys = config.entry(section).or_insert_with(|| toml::Table::new().into());
        keys.as_table_mut().context("a section is a table")?.insert(key.to_owned(), value.into());
        Ok(fs::write(path, config.to_string())?)
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn client(&self) -> SocketAddr {
        self.client
    }

    pub(crate) fn peer(&self) -> SocketAddr {
        self.peer
    }

    pub(crate) fn metrics(&self) -> SocketAddr {
        self.metrics
    }

    /// Starts the coordinator on what is in `data`, and waits until it leads and has applied its log.
    pub(crate) fn start(&mut self) -> Result<()> {
        self.spawn()?;
        self.wait_serving()
    }

    /// Starts the coordinator on what is in `data`, and does not wait for it.
    pub(crate) fn spawn(&mut self) -> Result<()> {
        let log = fs::File::create(self.folder().join("log"))?;
        let mut command = self.command()?;
        command.env_remove("QUORATE_ENDPOINTS").stdin(Stdio::null()).stdout(Stdio::null());
        command.env("QUORATE_NODE_MEMORY_BYTES", MEMORY_BYTES.to_string());
        command.args(["serve", "--config", CONFIG, "--data-dir", "data"]).stderr(log);
        self.process = Some(command.spawn()?);
        Ok(())
    }

    /// Like [`Member::start`], but in this process, with a clock that shows `unix_ms`.
    pub(crate) fn start_at(&mut self, unix_ms: u64) -> Result<()> {
        let config = fs::read_to_string(self.folder().join(CONFIG))?;
        let mut server = Config::from_toml_with(&config, [])?;
        server.node.data_dir = self.folder().join("data");
        server.node.memory_bytes = Some(MEMORY_BYTES);
        self.dated = Some(DatedNode::start(server, unix_ms)?);
        self.wait_serving()
    }

    fn wait_serving(&mut self) -> Result<()> {
        let log = self.folder().join("log");
        try_until_blocking(|| {
            // A linearizable read.
            if self.run("GET /v1/store/range?selector=any").is_ok_and(|read| read.code == 200) {
                return Ok(());
            }
            let ended = self.process.as_mut().and_then(|process| process.try_wait().ok()?);
            ensure!(ended.is_none(), "the coordinator refuses the data");
            bail!(NotYet("no leader".into()))
        })
        .with_context(|| fs::read_to_string(log).unwrap_or_default())?;
        self.first_status = self.call("GET /v1/cluster/status")?;
        // A restored member first reports its memory, which gives the store a quota.
        if self.first_status["level"].as_u64() >= Some(QUOTAS_LEVEL) {
            try_until_blocking(|| {
                let quotas = self.call("GET /v1/quota/list")?;
                ensure!(
                    quotas["quotas"][0]["bytes_max"] != 0,
                    NotYet("the store has no quota".into())
                );
                Ok(())
            })?;
            self.first_status = self.call("GET /v1/cluster/status")?;
        }
        Ok(())
    }

    /// Sends an HTTP request, and returns the JSON of its response.
    pub(crate) fn call(&self, line: &str) -> Result<Value> {
        let response = self.run(line)?.stdout;
        Ok(serde_json::from_str(response.lines().last().context("no response")?)?)
    }

    /// Its status right after it had applied its log.
    pub(crate) fn first_status(&self) -> &Value {
        &self.first_status
    }

    /// Waits until the feature level is the highest that the coordinator knows.
    pub(crate) fn wait_newest_level(&self) -> Result<()> {
        until_ok(|| {
            let status = self.succeed("status")?.json()?;
            ensure!(status[0]["level"] == status[0]["level_known"], "not raised: {status:?}");
            Ok(())
        })
    }

    /// Starts a worker in the member's folder.
    pub(crate) fn worker(&self, name: &str) -> Result<WorkerProcess> {
        WorkerProcess::start(self.command()?, name, TTL)
    }

    /// Runs a command that must succeed, with a generous timeout.
    pub(crate) fn succeed(&self, line: &str) -> Result<Ran> {
        let ran = self.run(&format!("{line} --timeout 60s"))?;
        ensure!(ran.code == 0, "{line}: {ran:?}");
        Ok(ran)
    }

    /// Ends the coordinator: a process as a crash does.
    pub(crate) fn kill(&mut self) {
        if let Some(node) = self.dated.take() {
            node.stop();
        }
        if let Some(mut process) = self.process.take() {
            // Nothing can be done about a child that has ended already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Types a command with JSON output, to its end; one that shows a snapshot and would go on is
    /// stopped after it. A line that starts with `GET` or `POST` is an HTTP request; those of
    /// etcd's JSON gateway go to the client address.
    pub(crate) fn run(&self, line: &str) -> Result<Ran> {
        if line.starts_with("GET ") || line.starts_with("POST ") {
            let is_etcd = line.starts_with("POST /v3/") || line == "GET /version";
            return http::request(if is_etcd { self.client } else { self.metrics }, line);
        }
        let mut command = self.command()?;
        command.args(["--output", "json"]).args(words(line));
        if !line.starts_with("watch --snapshot") {
            return finish(&mut command);
        }
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let mut stdout = String::new();
        for shown in BufReader::new(child.stdout.take().context("piped")?).lines() {
            stdout += &(shown? + "\n");
            if stdout.contains("\"type\":\"snapshot_end\"") {
                break;
            }
        }
        child.kill()?;
        child.wait()?;
        Ok(Ran { code: 0, stdout, stderr: String::new() })
    }

    pub(crate) fn command(&self) -> Result<Command> {
        command_in(self.folder(), &binary()?, &self.client.to_string())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The words of a command line; single quotes keep spaces.
pub(crate) fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (index, part) in line.split('\'').enumerate() {
        if index % 2 == 1 {
            words.push(part.to_owned());
        } else {
            words.extend(part.split_whitespace().map(str::to_owned));
        }
    }
    words
}

#[test]
#[ignore = "slow"]
fn quoted_words_keep_their_spaces() {
    assert_eq!(words("kv put a 'b  c' ''"), ["kv", "put", "a", "b  c", ""]);
}
