//! The message that `quorate dev` prints when the cluster is ready.

use std::{env, fmt::Write};

use serde::Serialize;

use super::layout::{BASE_PORT, Layout};

/// The `ready` event, with everything needed to use the cluster.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Welcome {
    event: &'static str,
    /// The URL of the web UI.
    page: String,
    endpoints: Vec<String>,
    dir: String,
    temporary: bool,
    leader_id: u64,
    members: Vec<Line>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    workers: Vec<WorkerLine>,
    /// The path of the client profile, if the cluster has TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    profile: Option<String>,
    /// The URLs for etcd's clients.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    etcd_endpoints: Vec<String>,
    /// The etcdctl command line that reaches the cluster.
    #[serde(skip)]
    etcdctl: Option<String>,
    /// The directory of this binary, if it is not on `PATH`.
    #[serde(skip)]
    folder_off_path: Option<String>,
}

/// One worker.
#[derive(Debug, Clone, Serialize)]
struct WorkerLine {
    name: String,
    pid: u32,
}

/// One coordinator.
#[derive(Debug, Clone, Serialize)]
struct Line {
    member_id: u64,
    endpoint: String,
    metrics: String,
    config: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pid: Option<u32>,
}

impl Welcome {
    /// Builds the message for the cluster in `layout`.
    pub(super) fn new(
        layout: &Layout,
        pids: &[(quorate_core::MemberId, u32)],
        leader_id: u64,
        workers: Vec<(String, u32)>,
    ) -> Self {
        let (scheme, etcd_endpoints) = (layout.scheme(), layout.etcd_endpoints());
        let etcdctl = etcd_endpoints.first().map(|url| match &layout.secured {
            Some(secured) => format!("etcdctl --endpoints {url} {}", secured.etcdctl_options()),
            None => format!("etcdctl --endpoints {url}"),
        });
        let line = |member: &super::layout::Member| Line {
            member_id: member.id().get(),
            endpoint: member.config.listen.client.to_string(),
            metrics: format!("{scheme}://{}/metrics", member.config.listen.metrics),
            config: member.file.display().to_string(),
            pid: pids.iter().find(|(id, _)| *id == member.id()).map(|(_, pid)| *pid),
        };
        let page = format!("{scheme}://{}/", layout.members[0].config.listen.metrics);
        Self {
            event: "ready",
            page,
            endpoints: layout.endpoints(),
            dir: layout.dir.display().to_string(),
            temporary: layout.is_temporary(),
            leader_id,
            members: layout.members.iter().map(line).collect(),
            workers: workers.into_iter().map(|(name, pid)| WorkerLine { name, pid }).collect(),
            profile: layout.profile.as_ref().map(|file| file.display().to_string()),
            etcd_endpoints,
            etcdctl,
            folder_off_path: folder_off_path(),
        }
    }

    /// Formats the human-readable message.
    pub(super) fn text(&self) -> String {
        let mut text =
            format!("See the cluster: {}\n\nThree coordinators are running:\n\n", self.page);
        for line in &self.members {
            let Line { member_id, endpoint, metrics, .. } = line;
            let pid = line.pid.map(|pid| format!("  pid {pid}")).unwrap_or_default();
            let leads = if *member_id == self.leader_id { "  leads" } else { "" };
            // Writing to a String cannot fail.
            let _ = writeln!(text, "  coordinator {member_id}  {endpoint}  {metrics}{pid}{leads}");
        }
        if !self.etcd_endpoints.is_empty() {
            let _ = writeln!(text, "\netcd's v3 API: {}", self.etcd_endpoints.join(","));
        }
        if !self.workers.is_empty() {
            text.push_str("\nWorkers serve the shard sets `shops` and `totals`:\n\n");
        }
        for WorkerLine { name, pid } in &self.workers {
            let _ = writeln!(text, "  worker {name}  pid {pid}");
        }
        let fate = if self.temporary { "removed at the end" } else { "kept" };
        let _ = writeln!(text, "\nData: {} ({fate})", self.dir);
        text.push_str("\nTry next, in another terminal:\n\n");
        for step in self.steps() {
            let _ = writeln!(text, "  {step}");
        }
        text.push_str("\nCtrl-C stops it. Events:");
        text
    }

    fn steps(&self) -> Vec<String> {
        let mut steps = Vec::new();
        if let Some(folder) = &self.folder_off_path {
            steps.push(format!("export PATH={folder}:$PATH"));
        }
        if let Some(profile) = &self.profile {
            steps.push(format!("export QUORATE_PROFILE={profile}"));
            steps.push("quorate whoami".to_owned());
        } else if !self.endpoints[0].ends_with(&format!(":{}", BASE_PORT + 1)) {
            steps.push(format!("export QUORATE_ENDPOINTS={}", self.endpoints.join(",")));
        }
        let cluster =
            ["quorate status", "quorate kv put greeting hello", "quorate kv get greeting"];
        let shards = [
            "quorate shards create carts 4",
            "quorate shards show carts",
            "quorate watch --snapshot",
        ];
        let demo =
            ["quorate shards show shops", "quorate allocation list", "quorate connection list"];
        let more = if self.workers.is_empty() { shards } else { demo };
        steps.extend(cluster.map(str::to_owned));
        steps.extend(self.etcdctl.iter().map(|etcdctl| format!("{etcdctl} get greeting")));
        steps.extend(more.map(str::to_owned));
        if let Some(WorkerLine { pid, .. }) = self.workers.first() {
            steps.push(format!("kill -9 {pid}    # kill a worker: the others take over"));
        }
        let leader = self.members.iter().find(|line| line.member_id == self.leader_id);
        if let Some(Line { pid: Some(pid), config, member_id, .. }) = leader {
            steps.push(format!("kill -9 {pid}    # kill the leader: the others take over"));
            steps.push(format!(
                "quorate serve --config {config}    # bring coordinator {member_id} back"
            ));
        }
        steps
    }
}

fn folder_off_path() -> Option<String> {
    let program = env::current_exe().ok()?;
    let folder = program.parent()?;
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path).any(|searched| searched == folder);
    (!found).then(|| folder.display().to_string())
}

#[cfg(test)]
mod tests {
    use quorate_core::MemberId;

    use super::{super::layout::Features, *};

    #[test]
    fn it_names_every_member_and_what_to_try() {
        let layout = Layout::open(None, Some(0), Features { tls: false, etcd: true }).unwrap();
        let pids = [(MemberId(1), 11), (MemberId(2), 22), (MemberId(3), 33)];
        let welcome = Welcome::new(&layout, &pids, 2, Vec::new());
        let text = welcome.text();
        for endpoint in layout.endpoints() {
            assert!(text.contains(&endpoint), "{text}");
        }
        assert!(text.contains("kill -9 22 "), "{text}");
        let etcdctl = format!("etcdctl --endpoints http://{} get greeting", layout.endpoints()[0]);
        assert!(text.contains(&etcdctl), "{text}");
        assert!(text.contains("removed at the end"), "{text}");
        assert!(text.contains("export QUORATE_ENDPOINTS="), "{text}");
        let json = serde_json::to_value(&welcome).unwrap();
        assert_eq!(json["event"], "ready");
        assert_eq!(json["members"][2]["pid"], 33);
        assert_eq!(json["endpoints"].as_array().unwrap().len(), 3);
        layout.close().unwrap();
    }
}
