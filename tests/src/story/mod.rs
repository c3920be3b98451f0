//! A story that a document tells, typed word for word: each command shows what the document shows.
//!
//! ```text
//!   document -> steps of a section -> terminals -> lines, with the rules of what may differ
//! ```
//!
//! It differs from the document in what a test must: coordinators have addresses of this test's own, which
//! are shown as the usual ones, and folders of its own; commands wait longer for answers, and the
//! binary is the one that was built beside the test.

mod mounts;
mod rules;
mod steps;
mod tenant;
mod terminal;

use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    process::Command,
    sync::atomic::{AtomicU8, Ordering},
    time::Instant,
};

use anyhow::{Context, Result, bail, ensure};
use quorate_testkit::internal::DEADLINE;
use tempfile::TempDir;

pub use self::{mounts::MountPoints, tenant::advised_role};
use self::{
    rules::{MORE, Names},
    steps::{Step, Typed},
    terminal::Terminal,
};
use crate::{
    cluster::binary,
    pages::root,
    wait::{NotYet, POLL, try_until_blocking},
};

/// How long a command waits for a response: longer than the default, since tests share their cores.
const ANSWER_TIMEOUT: &str = "30s";
/// What documents start a whole cluster with.
const DEV: [&str; 2] = ["cargo run --bin quorate -- dev", "quorate dev"];
/// What is run instead.
const DEV_RUN: &str = "quorate dev --base-port 0";
/// What documents start a coordinator with.
const SERVE: &str = "quorate serve ";
/// What chooses who is typing.
const PROFILE: &str = "export QUORATE_PROFILE=";
/// Who leads in the beginning: the member that forms the cluster, nearly always.
const LEADS: &str = "1";
/// What lines begin with that are shown only at the right moment.
const FLEETING: [&str; 2] = ["no coordinator leads", "waiting: "];
/// Where documents keep configuration, data, and everything else.
const FOLDERS: [&str; 3] = ["config/", DATA, "/tmp/"];
const DATA: &str = "/var/lib/quorate";
/// The address of coordinators in documents.
const LOOPBACK: &str = "127.0.0.1";
/// How many addresses stories of this process have taken.
static ADDRESSES: AtomicU8 = AtomicU8::new(0);
/// Commands that change nothing. They are typed again until they show what is told: a person is slower.
const LOOKS: [&str; 17] = [
    "quorate shards list",
    "quorate shards show",
    "grpcurl -plaintext -d '{\"network\"",
    "grpcurl -plaintext 127.0.0.1",
    "quorate status",
    "quorate kv get",
    "quorate history",
    "quorate partition list",
    "quorate connection list",
    "quorate connection matrix",
    "quorate worker list",
    "quorate session list",
    "quorate member list",
    "quorate allocation list",
    "quorate pool list",
    "quorate health",
    "quorate whoami",
];

/// The headings of a document's sections that tell a story.
///
/// # Errors
/// When there is no such document.
pub fn headings(document: &str) -> Result<Vec<String>> {
    let text = fs::read_to_string(root().join(document))?;
    Ok(steps::headings(&text).into_iter().map(str::to_owned).collect())
}

/// Types everything that a section tells.
///
/// # Errors
/// When something else is shown; it names the line of the document.
pub fn follow(document: &str, heading: &str) -> Result<()> {
    follow_in(Story::new()?, document, heading)
}

/// Like [`follow`], with the programs of one more folder, such as that of a Python environment.
///
/// # Errors
/// As [`follow`].
pub fn follow_with_programs(document: &str, heading: &str, programs: &Path) -> Result<()> {
    let mut story = Story::new()?;
    for (_, path) in story.environment.iter_mut().filter(|(name, _)| *name == "PATH") {
        path.insert_str(0, &format!("{}:", programs.display()));
    }
    follow_in(story, document, heading)
}

/// Like [`follow`], with TLS, as a tenant with the [advised role](advised_role) beside another one.
///
/// # Errors
/// As [`follow`].
pub fn follow_as_tenant(document: &str, heading: &str) -> Result<()> {
    follow_in(Story { is_tenant: true, ..Story::new()? }, document, heading)
}

/// Like [`follow`], with [`MountPoints`] as data directories. `skip` is called if they are not available.
///
/// # Errors
/// As [`follow`].
pub fn follow_on_mount_points(
    document: &str,
    heading: &str,
    skip: impl FnOnce(&'static str),
) -> Result<()> {
    let mut story = Story::new()?;
    story.mounts = Some(MountPoints::create(&story.folder.path().join("quorate"), skip)?);
    follow_in(story, document, heading)
}

fn follow_in(mut story: Story, document: &str, heading: &str) -> Result<()> {
    let text = fs::read_to_string(root().join(document))?;
    let steps = steps::steps(&text, heading);
    ensure!(!steps.is_empty(), "{document} tells nothing under {heading:?}");
    for step in &steps {
        story.take(step).with_context(|| {
            let typed = step.typed.as_ref();
            format!("{document}:{}, {}: {typed:?}, {:#?}", step.line, step.terminal, story.names)
        })?;
    }
    Ok(())
}

/// A run of a story. What serves goes last.
#[derive(Debug)]
struct Story {
    terminals: BTreeMap<String, Terminal>,
    /// Terminals with coordinators: these show other things, too.
    servers: BTreeMap<String, Terminal>,
    /// What is typed in this run for what the document types.
    typed_as: Vec<(String, String)>,
    /// What is shown of this run, and what it is in the document.
    shown_as: Vec<(String, String)>,
    environment: Vec<(&'static str, String)>,
    names: Names,
    is_tenant: bool,
    mounts: Option<MountPoints>,
    folder: TempDir,
}

impl Story {
    fn new() -> Result<Self> {
        let folder = binary()?.parent().context("it is in a folder")?.to_path_buf();
        let path = std::env::var("PATH").unwrap_or_default();
        let environment = vec![("PATH", format!("{}:{path}", folder.display()))];
        Ok(Self {
            terminals: BTreeMap::new(),
            servers: BTreeMap::new(),
            typed_as: Vec::new(),
            shown_as: Vec::new(),
            environment,
            names: Names::default(),
            is_tenant: false,
            mounts: None,
            folder: tempfile::tempdir()?,
        })
    }

    fn take(&mut self, step: &Step) -> Result<()> {
        match &step.typed {
            Some(Typed::Command(command)) => {
                match DEV.iter().find(|it| command.starts_with(**it)) {
                    Some(dev) => self.start(step, &command.replace(dev, DEV_RUN)),
                    None if command.starts_with(PROFILE) => {
                        let file = self.typed(&command[PROFILE.len()..]);
                        self.environment.retain(|(name, _)| *name != "QUORATE_PROFILE");
                        self.environment.push(("QUORATE_PROFILE", file));
                        Ok(())
                    }
                    // The rest of the environment is set here.
                    None if command.starts_with("export ") => Ok(()),
                    None if command.starts_with(SERVE) => self.serve(step, command),
                    None => self.run(step, command),
                }
            }
            Some(Typed::Interrupt) => {
                self.terminal(step)?.interrupt();
                self.follow(step)?;
                let terminals = [&mut self.servers, &mut self.terminals];
                let mut found = terminals.into_iter().filter_map(|all| all.get_mut(&step.terminal));
                found.next().context("it is there")?.ended(DEADLINE).map(|_| ())
            }
            None => self.follow(step),
        }
    }

    fn type_in(&self, command: &str) -> Result<Terminal> {
        let env = Path::new("env");
        let mut shell =
            self.mounts.as_ref().map_or_else(|| Command::new(env), |it| it.command(env));
        // Tests that a script started in the background ignore SIGINT, and so would their children.
        shell.args(["--default-signal=INT", "sh"]);
        Terminal::run(shell, command, &self.environment)
    }

    fn terminal(&self, step: &Step) -> Result<&Terminal> {
        let terminals = [&self.servers, &self.terminals];
        let mut found = terminals.into_iter().filter_map(|all| all.get(&step.terminal));
        found.next().context("nothing was typed there")
    }

    /// Starts a cluster, again if another member leads than in the document.
    fn start(&mut self, step: &Step, command: &str) -> Result<()> {
        if self.typed_as.is_empty() {
            self.take_folders(LOOPBACK)?;
        }
        let tls = if self.is_tenant { " --tls" } else { "" };
        for _ in 0..5 {
            let terminal = self.type_in(&format!("{command}{tls}"))?;
            let until = Instant::now() + DEADLINE;
            let mut shown = Vec::new();
            while shown.last().is_none_or(|line: &String| !line.starts_with("Ctrl-C stops it.")) {
                shown.push(terminal.line(until)?.context("it goes on")?);
            }
            if !leads(&shown) {
                continue;
            }
            self.learn(&step.shown, &shown);
            self.shown_as.extend(self.is_tenant.then(|| ("https:".into(), "http:".into())));
            // A document that tells it once leaves it out the next time.
            if !step.shown.is_empty() {
                let shown = shown.iter().map(|line| self.as_told(line));
                let told = step.shown.iter().filter(|line| is_told(line)).cloned();
                let shown = shown.filter(|line| is_told(line));
                self.compare(&told.collect::<Vec<_>>(), &shown.collect::<Vec<_>>())?;
            }
            self.servers.insert(step.terminal.clone(), terminal);
            return if self.is_tenant { self.become_tenant(&shown) } else { self.await_setup() };
        }
        bail!("member {LEADS} never leads first")
    }

    /// Waits until a new cluster has its feature level and initial settings: a person types slower.
    fn await_setup(&self) -> Result<()> {
        let until = Instant::now() + DEADLINE;
        let is_set_up = |line: &String| {
            let row: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
            row["revision"].as_u64() > Some(0) && row["level"] == row["level_known"]
        };
        try_until_blocking(|| {
            let rows = self.type_in("quorate --output json status")?.rest(until)?;
            let is_ready = rows.iter().any(is_set_up);
            ensure!(is_ready, NotYet(format!("the cluster is not set up: {rows:#?}")));
            Ok(())
        })
    }

    /// Which addresses and which folder the cluster has.
    fn learn(&mut self, told: &[String], shown: &[String]) {
        let words = shown.iter().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let mut endpoints = Vec::new();
        for words in words {
            if let ["coordinator", id, endpoint, metrics, ..] = words[..] {
                self.shown_as.push((endpoint.to_owned(), format!("{LOOPBACK}:710{id}")));
                let usual = format!("http://{LOOPBACK}:730{id}/metrics");
                self.shown_as.push((metrics.to_owned(), usual.clone()));
                self.typed_as.push((usual, metrics.to_owned()));
                self.typed_as.push((format!("{LOOPBACK}:710{id}"), endpoint.to_owned()));
                let http = metrics.split('/').nth(2).unwrap_or(metrics);
                self.shown_as.push((http.to_owned(), format!("{LOOPBACK}:730{id}")));
                self.typed_as.push((format!("{LOOPBACK}:730{id}"), http.to_owned()));
                endpoints.push(endpoint.to_owned());
            }
            if let (["Data:", folder, ..], Some(told)) = (&words[..], told_folder(told)) {
                self.shown_as.push(((*folder).to_owned(), told.clone()));
                self.typed_as.push((told, (*folder).to_owned()));
            }
        }
        self.environment.push(("QUORATE_ENDPOINTS", endpoints.join(",")));
    }

    /// Starts a coordinator.
    fn serve(&mut self, step: &Step, told: &str) -> Result<()> {
        if self.typed_as.is_empty() {
            self.settle_in()?;
        }
        if let Some(mut before) = self.servers.remove(&step.terminal) {
            before.ended(DEADLINE).context("what served there before")?;
        }
        let terminal = self.type_in(&self.typed(told))?;
        self.servers.insert(step.terminal.clone(), terminal);
        self.follow(step)
    }

    /// Takes folders of this story's own, with copies of the files in `config` for coordinators at `address`.
    fn take_folders(&mut self, address: &str) -> Result<()> {
        let mut in_files = vec![(LOOPBACK.to_owned(), address.to_owned())];
        for told in FOLDERS {
            let last = told.trim_matches('/').rsplit('/').next().context("a folder")?;
            let mut ours = self.folder.path().join(last).display().to_string();
            if told.ends_with('/') {
                ours.push('/');
            }
            fs::create_dir_all(&ours)?;
            in_files.extend(told.starts_with('/').then(|| (told.to_owned(), ours.clone())));
            self.typed_as.push((told.to_owned(), ours.clone()));
            self.shown_as.push((ours, told.to_owned()));
        }
        let folder = self.folder.path().join("config");
        copy(&root().join("config"), &folder, &|text| replace_all(&text, &in_files))
    }

    /// Takes a loopback address and folders of this story's own.
    fn settle_in(&mut self) -> Result<()> {
        let [_, _, b, c] = std::process::id().to_be_bytes();
        let story = ADDRESSES.fetch_add(1, Ordering::Relaxed) % 100;
        let address = IpAddr::V4(Ipv4Addr::new(127, 128 + story, b, c)).to_string();
        self.take_folders(&address)?;
        let members = [1, 2, 3].map(|id| format!("{address}:710{id}"));
        self.environment.push(("QUORATE_ENDPOINTS", members.join(",")));
        self.typed_as.push((LOOPBACK.to_owned(), address.clone()));
        self.shown_as.push((address, LOOPBACK.to_owned()));
        Ok(())
    }

    /// What is typed in this run for a command of the document.
    fn typed(&self, told: &str) -> String {
        replace_all(&self.names.command(told), &self.typed_as)
    }

    fn as_told(&self, line: &str) -> String {
        replace_all(line, &self.shown_as)
    }

    fn run(&mut self, step: &Step, told: &str) -> Result<()> {
        if self.typed_as.is_empty() {
            self.settle_in()?;
        }
        let typed = self.typed(told);
        let command = match typed.strip_prefix("quorate ") {
            Some(rest) => format!("quorate --timeout {ANSWER_TIMEOUT} {rest}"),
            None => typed,
        };
        if let Some(mut before) = self.terminals.remove(&step.terminal) {
            before.ended(DEADLINE).context("the command before")?;
        }
        let until = Instant::now() + DEADLINE;
        while LOOKS.iter().any(|look| told.starts_with(look)) && !told.ends_with("--watch") {
            let shown = self.type_in(&command)?.rest(Instant::now() + DEADLINE)?;
            let shown: Vec<_> = shown.iter().map(|line| self.as_told(line)).collect();
            if self.names.same(&step.shown, &shown) {
                return Ok(());
            }
            if Instant::now() > until {
                return self.compare(&step.shown, &shown);
            }
            std::thread::sleep(POLL);
        }
        let terminal = self.type_in(&command)?;
        self.terminals.insert(step.terminal.clone(), terminal);
        self.follow(step)
    }

    /// Waits for what the terminal is to show.
    fn follow(&mut self, step: &Step) -> Result<()> {
        let until = Instant::now() + DEADLINE;
        if self.servers.contains_key(&step.terminal) {
            return self.follow_server(step, until);
        }
        let terminal = self.terminal(step)?;
        let told: Vec<_> = step.shown.iter().filter(|line| !is_fleeting(line)).cloned().collect();
        let mut shown = Vec::new();
        while shown.len() < told.iter().filter(|line| *line != MORE).count() {
            match terminal.line(until).with_context(|| format!("after {shown:#?}"))? {
                Some(line) if is_fleeting(&line) => {}
                Some(line) => shown.push(self.as_told(&line)),
                None => break,
            }
        }
        if step.last {
            let rest = terminal.rest(until).context("a command that ends")?;
            let rest = rest.iter().filter(|line| !is_fleeting(line));
            shown.extend(rest.map(|line| self.as_told(line)));
        }
        self.compare(&told, &shown)
    }

    /// Something else may happen to a cluster, too: those lines are passed over.
    fn follow_server(&mut self, step: &Step, until: Instant) -> Result<()> {
        for told in step.shown.iter().filter(|line| !is_fleeting(line)) {
            loop {
                let line = self.terminal(step)?.line(until);
                let line = line.with_context(|| format!("waiting for {told:?}"))?;
                let line = self.as_told(&line.context("the cluster ended")?);
                if self.names.same(std::slice::from_ref(told), &[line]) {
                    break;
                }
            }
        }
        Ok(())
    }

    fn compare(&mut self, told: &[String], shown: &[String]) -> Result<()> {
        let same = self.names.same(told, shown);
        ensure!(same, "told:\n  {}\nshown:\n  {}\n", told.join("\n  "), shown.join("\n  "));
        Ok(())
    }
}

fn leads(shown: &[String]) -> bool {
    shown.iter().any(|line| {
        line.trim_start().starts_with(&format!("coordinator {LEADS} ")) && line.ends_with(" leads")
    })
}

fn is_fleeting(line: &str) -> bool {
    FLEETING.iter().any(|beginning| line.starts_with(beginning))
}

/// The folder of a cluster, as it is told.
fn told_folder(told: &[String]) -> Option<String> {
    let line = told.iter().find_map(|line| line.strip_prefix("Data: "))?;
    line.split_whitespace().next().map(str::to_owned)
}

/// Not where a shell finds the binary and the endpoints, nor lines with the pids and paths of this
/// run in what is only suggested.
fn is_told(line: &str) -> bool {
    !["export ", "kill ", "quorate serve ", "quorate whoami", "Data: "]
        .iter()
        .any(|left_out| line.trim_start().starts_with(left_out))
}

/// Replaces each that is found, the longest first; not in what replaced another.
fn replace_all(text: &str, pairs: &[(String, String)]) -> String {
    let (mut replaced, mut rest) = (String::new(), text);
    while let Some(next) = rest.chars().next() {
        let found = pairs.iter().filter(|(from, _)| rest.starts_with(from.as_str()));
        let (length, to) = match found.max_by_key(|(from, _)| from.len()) {
            Some((from, to)) => (from.len(), to.as_str()),
            None => (next.len_utf8(), &rest[..next.len_utf8()]),
        };
        replaced.push_str(to);
        rest = &rest[length..];
    }
    replaced
}

/// Copies the files of a folder and of those in it.
fn copy(from: &Path, to: &Path, change: &dyn Fn(String) -> String) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (path, to) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            copy(&path, &to, change)?;
        } else {
            fs::write(to, change(fs::read_to_string(&path)?))?;
        }
    }
    Ok(())
}

#[test]
fn what_was_replaced_is_left_alone() {
    let pairs = [("/tmp/", "/tmp/x/"), ("/tmp/data", "/d"), ("1", "2"), ("2", "1")];
    let pairs = pairs.map(|(from, to)| (from.to_owned(), to.to_owned()));
    assert_eq!(replace_all("/tmp/a /tmp/data/12", &pairs), "/tmp/x/a /d/21");
}
