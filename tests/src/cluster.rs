//! A cluster of real `quorate serve` processes on loopback.
//!
//! Owns the processes, their configuration files, data folders and logs. Only processes started
//! here are ever signalled, by their id; all are killed and reaped when the [`Cluster`] is dropped.
//! Each test process has a loopback address of its own (from its process id), and each cluster in it
//! has ports of its own: clusters of tests that run at the same time cannot meet, and a port is free
//! again for the same member after a kill.
//!
//! `quorate dev` does not fit here: these tests choose the number of members, their settings and their
//! release, and stop, wipe and move them one by one.

use std::{
    env,
    ffi::OsStr,
    fmt::Write as _,
    fs::{self, File, OpenOptions},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::atomic::{AtomicU16, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use quorate_core::MemberId;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

pub use crate::programs::binary;
use crate::{
    calls::{self, Coordinator, Status, agreed},
    wait::{NotYet, try_until, try_within_blocking},
};

/// How much of a log is shown when something failed.
const LOG_LINES: usize = 15;

/// Sections added to every member's configuration, unless a test has its own. With the defaults,
/// most tests would write too little to cause a checkpoint or a log purge.
const SETTINGS: &str = "\
[raft]
checkpoint_entries = 500
kept_entries = 200
purge_entries = 100
";

/// The first of the ports at which clusters listen.
const PORT_MIN: u16 = 7100;
/// How many ports a cluster has: three for each id that a member may get.
const PORTS: u16 = 300;

/// After so many clusters, a process uses the ports of its first ones again.
const CLUSTERS_MAX: u16 = 190;

/// A member that moved has the ports of an id that is so much higher.
const MOVED: u64 = 40;

/// How many clusters this process has had.
static CLUSTERS: AtomicU16 = AtomicU16::new(0);

/// Coordinators as processes. See the module.
#[derive(Debug)]
pub struct Cluster {
    binary: PathBuf,
    folder: TempDir,
    members: Vec<Member>,
    settings: String,
    /// The first of its ports.
    port: u16,
}

#[derive(Debug)]
struct Member {
    id: MemberId,
    client: SocketAddr,
    peer: SocketAddr,
    metrics: SocketAddr,
    data_dir: PathBuf,
    config: PathBuf,
    log: PathBuf,
    process: Option<Child>,
    coordinator: Coordinator,
}

impl Cluster {
    /// Prepares `members` coordinators; starts none.
    ///
    /// # Errors
    /// When the binary is not there or files cannot be written.
    pub fn prepare(members: u64) -> Result<Self> {
        Self::prepare_with(members, SETTINGS)
    }

    /// The same with other sections in every member's configuration.
    ///
    /// # Errors
    /// When the binary is not there or files cannot be written.
    pub fn prepare_with(members: u64, settings: &str) -> Result<Self> {
        let port = PORT_MIN + PORTS * (CLUSTERS.fetch_add(1, Ordering::Relaxed) % CLUSTERS_MAX);
        let binary = binary()?;
        let folder = tempfile::Builder::new().prefix("quorate-cluster-").tempdir()?;
        let ids: Vec<MemberId> = (1..=members).map(MemberId).collect();
        let list = ids.iter().fold(String::new(), |mut list, id| {
            let [client, peer, _] = addresses(port, *id);
            let row = format!("{{ id = {id}, peer = \"{peer}\", client = \"{client}\" }}");
            let _ = writeln!(list, "  {row},");
            list
        });
        let list = format!("initial_members = [\n{list}]");
        let prepare = |id| Member::prepare((folder.path(), port), id, &list, settings);
        let members = ids.into_iter().map(prepare);
        let members = members.collect::<Result<_>>()?;
        let settings = settings.to_owned();
        Ok(Self { binary, folder, members, settings, port })
    }

    /// Prepares a coordinator that is to be added to those that are there; starts it not.
    ///
    /// # Errors
    /// When its files cannot be written.
    pub fn newcomer(&mut self, id: MemberId) -> Result<()> {
        let others = self.members.iter().map(|member| format!("\"{}\"", member.peer));
        let join = format!("join = [{}]", others.collect::<Vec<_>>().join(", "));
        let newcomer = Member::prepare((self.folder.path(), self.port), id, &join, &self.settings)?;
        self.members.push(newcomer);
        Ok(())
    }

    /// Gives a stopped member other addresses. Its own configuration file names them, and those of the
    /// `informed` members.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn relocate(&mut self, id: MemberId, informed: &[MemberId]) -> Result<()> {
        let member = self.member(id);
        let old = [member.client, member.peer, member.metrics];
        let new = addresses(self.port, MemberId(id.get() + MOVED));
        self.rewrite(&[id], &old, &new)?;
        let others: Vec<_> = informed.iter().copied().filter(|other| *other != id).collect();
        self.rewrite(&others, &old, &new)?;
        self.member_mut(id).settle(new)
    }

    /// Lets two stopped members change their addresses.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn swap(&mut self, one: MemberId, other: MemberId) -> Result<()> {
        let of = |member: &Member| [member.client, member.peer, member.metrics];
        let (first, second) = (of(self.member(one)), of(self.member(other)));
        let free = addresses(self.port, MemberId(2 * MOVED));
        let ids = self.ids();
        for (old, new) in [(&first, &free), (&second, &first), (&free, &second)] {
            self.rewrite(&ids, old, new)?;
        }
        self.member_mut(one).settle(second)?;
        self.member_mut(other).settle(first)
    }

    /// Replaces addresses in configuration files.
    fn rewrite(&self, ids: &[MemberId], old: &[SocketAddr], new: &[SocketAddr]) -> Result<()> {
        for id in ids {
            let path = &self.member(*id).config;
            let mut text = fs::read_to_string(path)?;
            for (old, new) in old.iter().zip(new) {
                text = text.replace(&format!("\"{old}\""), &format!("\"{new}\""));
            }
            fs::write(path, text)?;
        }
        Ok(())
    }

    /// Starts `members` coordinators and waits until they agree on a leader.
    ///
    /// # Errors
    /// When they do not within the deadline.
    pub async fn start(members: u64) -> Result<Self> {
        Self::prepare(members)?.started().await
    }

    /// The same with other sections in every member's configuration.
    ///
    /// # Errors
    /// When they do not within the deadline.
    pub async fn start_with(members: u64, settings: &str) -> Result<Self> {
        Self::prepare_with(members, settings)?.started().await
    }

    /// Starts all prepared members and waits until they agree on a leader.
    ///
    /// # Errors
    /// When they do not within the deadline.
    pub async fn started(mut self) -> Result<Self> {
        for id in self.ids() {
            self.spawn(id)?;
        }
        // The first revision is the cluster's own, its initial settings: not amid those of a test.
        self.until(async || {
            let status = self.coordinator(self.wait_healthy().await?).status().await?;
            ensure!(status.revision.get() > 0, NotYet("no initial settings are written".into()));
            Ok(())
        })
        .await?;
        Ok(self)
    }

    /// All member ids.
    #[must_use]
    pub fn ids(&self) -> Vec<MemberId> {
        self.members.iter().map(|member| member.id).collect()
    }

    /// The address at which a member serves clients.
    #[must_use]
    pub fn endpoint(&self, id: MemberId) -> SocketAddr {
        self.member(id).client
    }

    /// The address at which a member serves its peers.
    #[must_use]
    pub fn peer(&self, id: MemberId) -> SocketAddr {
        self.member(id).peer
    }

    /// The address at which a member serves metrics and probes.
    #[must_use]
    pub fn metrics_address(&self, id: MemberId) -> SocketAddr {
        self.member(id).metrics
    }

    /// All client addresses, as the `--endpoints` flag takes them.
    #[must_use]
    pub fn endpoints(&self) -> String {
        let all: Vec<_> = self.members.iter().map(|member| member.client.to_string()).collect();
        all.join(",")
    }

    /// A connection to a member. It connects when it is used, again and again.
    #[must_use]
    pub fn coordinator(&self, id: MemberId) -> Coordinator {
        self.member(id).coordinator.clone()
    }

    /// Replaces the connection to a member, such as by one with TLS.
    pub(crate) fn use_connection(&mut self, coordinator: Coordinator) {
        let member = self.member_mut(coordinator.id);
        member.coordinator = coordinator;
    }

    /// Connections to all members.
    #[must_use]
    pub fn coordinators(&self) -> Vec<Coordinator> {
        self.members.iter().map(|member| member.coordinator.clone()).collect()
    }

    /// Connections to the members that run.
    #[must_use]
    pub fn running(&self) -> Vec<Coordinator> {
        let running = self.members.iter().filter(|member| member.process.is_some());
        running.map(|member| member.coordinator.clone()).collect()
    }

    /// A folder that lives as long as the cluster.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The `quorate` binary.
    #[must_use]
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// Members that are started from now on run this binary.
    pub fn use_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// The members whose process has ended by itself.
    ///
    /// # Errors
    /// When a process cannot be asked.
    pub fn ended(&mut self) -> Result<Vec<MemberId>> {
        let mut ended = Vec::new();
        for member in &mut self.members {
            if let Some(process) = &mut member.process
                && process.try_wait()?.is_some()
            {
                ended.push(member.id);
            }
        }
        Ok(ended)
    }

    /// Starts a member's process.
    ///
    /// # Errors
    /// When it runs already or cannot be started.
    pub fn spawn(&mut self, id: MemberId) -> Result<()> {
        self.spawn_under(id, &[])
    }

    /// Starts a member's process by a command that becomes it: `nsenter` and its like.
    ///
    /// # Errors
    /// When it runs already or cannot be started.
    pub fn spawn_under(&mut self, id: MemberId, wrapper: &[&str]) -> Result<()> {
        let binary = self.binary.clone();
        let member = self.member_mut(id);
        ensure!(member.process.is_none(), "member {id} runs already");
        let log = OpenOptions::new().create(true).append(true).open(&member.log)?;
        let mut words = wrapper.iter().map(OsStr::new).chain([binary.as_os_str()]);
        let mut command = Command::new(words.next().expect("the binary at least"));
        command.args(words);
        command.args(["serve", "--config"]).arg(&member.config);
        command.arg("--data-dir").arg(&member.data_dir);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        // The environment would override the configuration file.
        for (name, _) in env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
            command.env_remove(name);
        }
        let child = command.spawn();
        member.process = Some(child.with_context(|| format!("cannot start {}", binary.display()))?);
        Ok(())
    }

    /// Kills a member's process (SIGKILL) and reaps it.
    ///
    /// # Errors
    /// When it does not run.
    pub fn kill(&mut self, id: MemberId) -> Result<()> {
        let mut process = self.take(id)?;
        process.kill()?;
        process.wait()?;
        Ok(())
    }

    /// Kills all members that run (SIGKILL), as nearly at once as can be, and reaps them.
    ///
    /// # Errors
    /// When one cannot be killed.
    pub fn kill_all(&mut self) -> Result<()> {
        let running = self.members.iter_mut().filter_map(|member| member.process.take());
        let mut processes: Vec<Child> = running.collect();
        for process in &mut processes {
            process.kill()?;
        }
        for process in &mut processes {
            process.wait()?;
        }
        Ok(())
    }

    /// Asks a member's process to stop (SIGTERM) and waits for its end.
    ///
    /// # Errors
    /// When it does not run, or does not end within `bound`.
    pub fn stop(&mut self, id: MemberId, bound: Duration) -> Result<ExitStatus> {
        self.signal(id, Signal::TERM)?;
        self.wait_exit(id, bound)
    }

    /// Sends a member's process a signal that does not end it.
    ///
    /// # Errors
    /// When it does not run.
    pub fn signal(&self, id: MemberId, signal: Signal) -> Result<()> {
        let process = self.member(id).process.as_ref();
        let process = process.with_context(|| format!("member {id} does not run"))?;
        let pid = i32::try_from(process.id()).ok().and_then(Pid::from_raw);
        Ok(kill_process(pid.context("a child has a process id")?, signal)?)
    }

    /// Waits for the end of a member's process that ends by itself.
    ///
    /// # Errors
    /// When it does not run, or does not end within `bound`.
    pub fn wait_exit(&mut self, id: MemberId, bound: Duration) -> Result<ExitStatus> {
        let mut process = self.take(id)?;
        let exited = try_within_blocking(bound, || {
            Ok(process.try_wait()?.ok_or_else(|| NotYet(format!("member {id} still runs")))?)
        });
        if exited.is_err() {
            self.member_mut(id).process = Some(process);
        }
        exited.with_context(|| self.log(id))
    }

    /// Deletes everything that a stopped member has on disk.
    ///
    /// # Errors
    /// When it runs, or the folder cannot be removed.
    pub fn wipe(&mut self, id: MemberId) -> Result<()> {
        let member = self.member(id);
        ensure!(member.process.is_none(), "member {id} runs");
        fs::remove_dir_all(&member.data_dir)?;
        Ok(())
    }

    /// Whether a member's process was started and not yet killed or waited for.
    #[must_use]
    pub fn runs(&self, id: MemberId) -> bool {
        self.member(id).process.is_some()
    }

    /// Waits until all running members agree on a leader and have applied the same entries.
    ///
    /// # Errors
    /// When they have not within the deadline.
    pub async fn wait_healthy(&self) -> Result<MemberId> {
        let running = self.running();
        self.until(async || {
            let mut statuses = Vec::new();
            for coordinator in &running {
                statuses.push(coordinator.status().await);
            }
            Ok(agreed(&statuses).ok_or_else(|| NotYet(format!("not healthy: {statuses:?}")))?)
        })
        .await
    }

    /// Waits until a running member leads, and says which: by the id that it has here, also when
    /// it came back under another one.
    ///
    /// # Errors
    /// When none does within the deadline.
    pub async fn wait_leader(&self) -> Result<MemberId> {
        self.until(async || {
            let mut best = None;
            for coordinator in self.running() {
                let status = coordinator.status().await.ok().filter(Status::leads);
                best = best.max(status.map(|status| (status.term, coordinator.id)));
            }
            let (_, leader) = best.ok_or_else(|| NotYet("no leader".into()))?;
            Ok(leader)
        })
        .await
    }

    /// Waits until a member has applied what the others have applied by now.
    ///
    /// # Errors
    /// When it has not within the deadline.
    pub async fn wait_caught_up(&self, id: MemberId) -> Result<()> {
        let mut target = None;
        for member in self.members.iter().filter(|other| other.id != id) {
            target =
                target.max(member.coordinator.status().await.ok().map(|status| status.applied));
        }
        self.until(async || {
            let applied = self.member(id).coordinator.status().await.ok().map(|it| it.applied);
            let has_caught_up = target.is_some() && applied >= target;
            ensure!(has_caught_up, NotYet(format!("member {id} stays behind {target:?}")));
            Ok(())
        })
        .await
    }

    /// [`try_until`], with the members' logs in its error.
    ///
    /// # Errors
    /// As [`try_until`].
    pub async fn until<T>(&self, poll: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        try_until(poll).await.with_context(|| self.logs())
    }

    /// What a running member counts under a name at its metrics address.
    ///
    /// # Errors
    /// When it does not answer in time, or has no such metric.
    pub async fn metric(&self, id: MemberId, name: &str) -> Result<f64> {
        calls::metric(self.member(id).metrics, name).await
    }

    /// The configuration file of a member.
    #[must_use]
    pub fn config(&self, id: MemberId) -> &Path {
        &self.member(id).config
    }

    /// The folder of a member's data.
    #[must_use]
    pub fn data_dir(&self, id: MemberId) -> &Path {
        &self.member(id).data_dir
    }

    /// The end of a member's log, for a message.
    #[must_use]
    pub fn log(&self, id: MemberId) -> String {
        let text = fs::read_to_string(&self.member(id).log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n  ");
        format!("log of member {id}:\n  {end}\n")
    }

    /// The ends of all logs, for a message.
    #[must_use]
    pub fn logs(&self) -> String {
        self.members.iter().map(|member| self.log(member.id)).collect()
    }

    fn member(&self, id: MemberId) -> &Member {
        self.members.iter().find(|member| member.id == id).expect("an id from `ids`")
    }

    fn member_mut(&mut self, id: MemberId) -> &mut Member {
        self.members.iter_mut().find(|member| member.id == id).expect("an id from `ids`")
    }

    fn take(&mut self, id: MemberId) -> Result<Child> {
        let process = self.member_mut(id).process.take();
        process.with_context(|| format!("member {id} does not run"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", self.logs());
        }
        for process in self.members.iter_mut().filter_map(|member| member.process.as_mut()) {
            // Nothing can be done about a child that has ended already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Member {
    /// In a cluster's folder, at its ports.
    fn prepare(
        (folder, port): (&Path, u16),
        id: MemberId,
        list: &str,
        settings: &str,
    ) -> Result<Self> {
        let config = folder.join(format!("node{id}.toml"));
        let [client, peer, metrics] = addresses(port, id);
        let text = format!(
            "[node]\nid = {id}\n\n[listen]\nclient = \"{client}\"\npeer = \"{peer}\"\n\
             metrics = \"{metrics}\"\n\n[cluster]\nname = \"tests\"\n\
             {list}\n\n{settings}"
        );
        fs::write(&config, text)?;
        let log = folder.join(format!("node{id}.log"));
        File::create(&log)?;
        Ok(Self {
            id,
            client,
            peer,
            metrics,
            data_dir: folder.join(format!("data{id}")),
            config,
            log,
            process: None,
            coordinator: calls::connect(id, client)?,
        })
    }

    /// Notes where it is from now on.
    fn settle(&mut self, [client, peer, metrics]: [SocketAddr; 3]) -> Result<()> {
        (self.client, self.peer, self.metrics) = (client, peer, metrics);
        self.coordinator = calls::connect(self.id, client)?;
        Ok(())
    }
}

/// Where a member of the cluster at these ports serves clients, peers and metrics: on a loopback
/// address of this test process's own.
fn addresses(port: u16, id: MemberId) -> [SocketAddr; 3] {
    let [_, a, b, c] = std::process::id().to_be_bytes();
    let own = IpAddr::V4(Ipv4Addr::new(127, 1 + a % 250, b, c));
    let port = port + u16::try_from(id.get()).expect("member ids of tests are small");
    [port, port + PORTS / 3, port + 2 * (PORTS / 3)].map(|port| SocketAddr::new(own, port))
}
