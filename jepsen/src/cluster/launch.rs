//! The command line and environment of a program under test.
//!
//! Each fact about a copy is both a placeholder in its arguments, such as `{address}`, and a variable,
//! such as `JEPSEN_ADDRESS`.

use std::path::{Path, PathBuf};

use quorate_core::MemberId;
use tokio::process::Command;

use crate::{
    history::shards::SEEDS,
    net::{Host, Port, balancer, endpoint, tool},
};

/// How the copies of a program are started.
#[derive(Debug, Clone)]
pub(crate) struct Launch {
    /// The program and its arguments.
    pub(crate) words: Vec<String>,
    /// The hosts of the copies.
    pub(crate) hosts: Vec<MemberId>,
    /// The hosts of the coordinators. They are the same if the copies embed them.
    pub(crate) coordinators: Vec<MemberId>,
    /// The directory of the `quorate` command under test.
    pub(crate) tools: Option<PathBuf>,
    /// A directory that all hosts share.
    pub(crate) shared: PathBuf,
    /// The file to which programs append what they do.
    pub(crate) log: PathBuf,
}

/// The name of the copy on a host.
pub(crate) fn name(host: MemberId) -> String {
    format!("host{host}")
}

fn endpoints(hosts: &[MemberId], port: Port) -> String {
    hosts.iter().map(|host| endpoint(*host, port)).collect::<Vec<_>>().join(",")
}

/// Removes the variables that are meant for the user's own cluster.
pub(crate) fn clean_environment(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("QUORATE_") {
            command.env_remove(name);
        }
    }
}

impl Launch {
    /// Appends the command line of the copy on a host, and sets its environment.
    pub(super) fn copy(&self, command: &mut Command, host: MemberId, data: &Path) {
        let mut facts = self.facts();
        facts.extend([
            ("name", name(host)),
            ("host", Host::Node(host).address().to_string()),
            ("port", Port::Service.on(host).to_string()),
            ("address", endpoint(host, Port::Service)),
            ("data", data.display().to_string()),
            ("peer", endpoint(host, Port::Peer)),
            ("client", endpoint(host, Port::Client)),
            ("metrics", endpoint(host, Port::Metrics)),
            ("seeds", endpoints(&self.coordinators[..SEEDS], Port::Peer)),
        ]);
        self.fill(command, &self.words, &facts);
        // A file lock must not prove a death to another host.
        command.env("QUORATE_RUN_DIR", data.with_file_name("run"));
    }

    /// A shell command on the clients' host, in a process group of its own.
    pub(crate) fn shell(&self, line: &str) -> Command {
        let mut command = tool::command("sh");
        clean_environment(command.arg("-c").process_group(0));
        self.fill(&mut command, &[line.to_owned()], &self.facts());
        command
    }

    fn known_endpoints(&self, port: Port) -> String {
        balancer::address(port).unwrap_or_else(|| endpoints(&self.coordinators, port))
    }

    fn facts(&self) -> Vec<(&'static str, String)> {
        vec![
            ("endpoints", self.known_endpoints(Port::Client)),
            ("http_endpoints", self.known_endpoints(Port::Metrics)),
            ("workers", endpoints(&self.hosts, Port::Service)),
            ("shared", self.shared.display().to_string()),
            ("log", self.log.display().to_string()),
        ]
    }

    fn fill(&self, command: &mut Command, words: &[String], facts: &[(&str, String)]) {
        for word in words {
            command.arg(facts.iter().fold(word.clone(), |word, (name, value)| {
                // `${name}` is a shell's variable.
                let (placeholder, variable) = (format!("{{{name}}}"), format!("${{{name}}}"));
                word.split(&variable)
                    .map(|it| it.replace(&placeholder, value))
                    .collect::<Vec<_>>()
                    .join(&variable)
            }));
        }
        command.envs(
            facts.iter().map(|(name, value)| (format!("JEPSEN_{}", name.to_uppercase()), value)),
        );
        command.env("QUORATE_ENDPOINTS", self.known_endpoints(Port::Client));
        let path = tool::search_path();
        if let Ok(path) =
            std::env::join_paths(self.tools.iter().cloned().chain(std::env::split_paths(&path)))
        {
            command.env("PATH", path);
        }
    }
}
