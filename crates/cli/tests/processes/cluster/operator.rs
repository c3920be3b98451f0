//! What an operator does with running coordinators: reloads, systemd, tokens and diagnosis.

use std::{
    fs::{self, File},
    os::unix::net::UnixDatagram,
    process::Command,
};

use quorate_node::config::ReservedPort;
use quorate_testkit::internal::{DEADLINE, until_blocking};
use rustix::process::Signal;

use crate::harness::{Ran, Running, command, run, signal};

/// Five machines with certificates, and the administrator `ann`.
struct Site {
    dir: tempfile::TempDir,
    /// Client, peer and HTTP.
    ports: [[ReservedPort; 3]; 5],
}

impl Site {
    fn new() -> Self {
        let ports = [(); 5].map(|()| [(); 3].map(|()| ReservedPort::new().unwrap()));
        let site = Self { dir: tempfile::tempdir().unwrap(), ports };
        let members = (0..5).map(|it| format!("member m{it} --address 127.0.0.1"));
        for line in ["init".to_owned(), "client ann".to_owned()].into_iter().chain(members) {
            let made = command()
                .arg("certificate")
                .args(line.split(' '))
                .arg("--dir")
                .arg(site.dir.path())
                .output();
            assert!(made.unwrap().status.success());
        }
        site
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Writes the files of a cluster of `size`. `more` continues the section `[security]`.
    fn configure(&self, size: usize, more: &str) {
        let seeds: Vec<_> =
            self.ports[..size].iter().map(|it| it[1].address().to_string()).collect();
        let names: Vec<_> = (0..size).map(|it| format!("m{it}")).collect();
        for (name, ports) in names.iter().zip(&self.ports) {
            let ([client, peer, http], own, ca) =
                (ports.each_ref().map(ReservedPort::address), self.path(name), self.path("ca.pem"));
            let text = format!(
                "node.data_dir = '{own}'\ncluster.seeds = {seeds:?}\n\
                 [listen]\nclient = '{client}'\npeer = '{peer}'\nmetrics = '{http}'\netcd = true\n\
                 [security]\nmode = 'tls'\nca = '{ca}'\ncertificate = '{own}.pem'\nkey = '{own}.key'\n\
                 admin = 'ann'\nmembers = {names:?}\n{more}"
            );
            fs::write(format!("{own}.toml"), text).unwrap();
        }
    }

    fn serve(&self, machine: usize) -> Running {
        let [config, log, socket] =
            ["toml", "log", "socket"].map(|it| self.path(&format!("m{machine}.{it}")));
        Running::start(
            command()
                .args(["serve", "--config", &config])
                .env("NOTIFY_SOCKET", socket)
                .stderr(File::create(log).unwrap()),
        )
    }

    /// Starts machine 0 as systemd does, and waits for its notification.
    fn start_unit(&self) -> Running {
        drop(fs::remove_file(self.path("m0.socket")));
        let socket = UnixDatagram::bind(self.path("m0.socket")).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        let (running, mut message) = (self.serve(0), [0; 256]);
        while !message.starts_with(b"READY=1") {
            socket.recv(&mut message).unwrap();
        }
        running
    }

    fn run(&self, line: &str) -> Ran {
        let [ca, cert, key] = ["ca.pem", "ann.pem", "ann.key"].map(|it| self.path(it));
        let args: Vec<&str> = ["--ca", &ca, "--cert", &cert, "--key", &key]
            .into_iter()
            .chain(line.split(' '))
            .collect();
        run(&self.ports[0][0].address().to_string(), &args, b"")
    }

    fn curl(&self, port: usize, path: &str, args: &[&str]) -> String {
        let url = format!("https://{}{path}", self.ports[0][port].address());
        let output = Command::new("curl")
            .args(["-s", "-m", "30", "--cacert", &self.path("ca.pem"), &url])
            .args(args)
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    }

    #[track_caller]
    fn await_log(&self, machine: usize, words: &[&str]) -> String {
        until_blocking(words[0], || {
            let log = fs::read_to_string(self.path(&format!("m{machine}.log"))).unwrap();
            log.lines().find(|line| words.iter().all(|it| line.contains(it))).map(str::to_owned)
        })
    }

    fn await_voters(&self, count: usize) {
        until_blocking("the voters", || {
            String::from_utf8_lossy(&self.run("member list").stdout).matches("voter").count()
                == count
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_cluster_with_tls_grows_to_five_by_a_reload() {
    let site = Site::new();
    site.configure(3, "");
    let founders = [0, 1, 2].map(|it| site.serve(it));
    site.await_voters(3);
    site.configure(5, "");
    for (machine, running) in founders.iter().enumerate() {
        signal(running.child.id(), Signal::HUP);
        site.await_log(machine, &["reloaded", "cluster.seeds, security.members"]);
    }
    let _joined = [3, 4].map(|it| site.serve(it));
    site.await_voters(5);
}

#[test]
#[ignore = "slow"]
fn a_reload_without_tls_applies_the_filter_names_the_rest_and_survives_a_bad_file() {
    let site = Site::new();
    site.configure(1, "");
    let file = site.path("m0.toml");
    let plain = fs::read_to_string(&file).unwrap().split("[security]").next().unwrap().to_owned();
    fs::write(&file, format!("{plain}[log]\nfilter = 'eror'")).unwrap();
    let mut running = site.start_unit();
    for (more, logged) in [
        ("[log", ["not reloaded", "m0.toml"]),
        ("[raft]\nheartbeat_ms = 77", ["need a restart", "raft.heartbeat_ms"]),
    ] {
        fs::write(&file, format!("{plain}{more}")).unwrap();
        signal(running.child.id(), Signal::HUP);
        site.await_log(0, &logged);
    }
    site.await_log(0, &["INFO", "reloaded", "log.filter"]);
    assert!(running.stop().success());
}

#[test]
#[ignore = "slow"]
fn an_expensive_client_its_prefix_and_its_token_are_visible() {
    if quorate_skip::missing_programs(&["curl"]) {
        return;
    }
    let site = Site::new();
    // The default threshold would make this a timed test.
    site.configure(1, "[log]\nslow_request_ms = 1");
    let _running = site.start_unit();
    let keys: String =
        (0..5_000).map(|it| format!("{{\"key\":\"cache/{it}\",\"value\":\"secret\"}}\n")).collect();
    fs::write(site.path("keys"), keys).unwrap();
    site.run(&format!("kv import {}", site.path("keys"))).text(0);
    site.run("account set ann").text(0);
    site.run(&format!("account token ann --days 3 --file {}", site.path("token"))).text(0);
    let last_use =
        || site.run("--output json account list").json()[0]["tokens"][0]["last_used"].clone();
    assert!(last_use().is_null());

    let header =
        format!("authorization: Bearer {}", fs::read_to_string(site.path("token")).unwrap().trim());
    let series = [
        r#"quorate_key_prefix_keys{prefix="cache/"} 5000"#,
        r#"quorate_token_valid_until_seconds{account="ann""#,
    ];
    until_blocking("the metrics", || {
        let metrics = site.curl(2, "/metrics", &["-H", &header]);
        series.iter().all(|it| metrics.contains(it))
    });
    assert!(last_use().is_string());
    let has_alert =
        || String::from_utf8_lossy(&site.run("health").stdout).contains("token_expiring");
    until_blocking("the alert", has_alert);

    // The rate limit may drop the line of any one request.
    until_blocking("a logged list", || {
        site.run("kv list cache/").text(0);
        fs::read_to_string(site.path("m0.log")).unwrap().contains("cache/*")
    });
    let line = site.await_log(0, &["slow request", "cache/*", "response_bytes="]);
    assert!(
        ["account=ann", "from=127.0.0.1", "took_ms="].iter().all(|it| line.contains(it)),
        "{line}"
    );
    assert!(!fs::read_to_string(site.path("m0.log")).unwrap().contains("secret"));
    let metrics = site.curl(2, "/metrics", &["-H", &header]);
    let bytes = metrics
        .lines()
        .find_map(|it| it.strip_prefix("quorate_caller_bytes_total{caller=\"ann\"} "));
    assert!(bytes.unwrap().parse::<u64>().unwrap() > 2 * 5_000 * 15, "the import and the list");
    site.run("account delete ann").text(0);
    site.curl(2, "/metrics", &["-H", &header]);
    site.await_log(0, &["a call was refused", "/metrics"]);
    until_blocking("no alert", || !has_alert());
}

#[test]
#[ignore = "slow"]
fn the_member_list_alone_can_be_opened_and_its_refusal_says_how() {
    if quorate_skip::missing_programs(&["curl"]) {
        return;
    }
    let site = Site::new();
    for (setting, expected) in
        [("", "security.open_member_list"), ("open_member_list = true", "clientURLs")]
    {
        site.configure(1, setting);
        let mut running = site.start_unit();
        let list = site.curl(0, "/v3/cluster/member/list", &["-d", "{}"]);
        assert!(list.contains(expected), "{list}");
        for (path, body) in
            [("/v3/kv/range", r#"{"key":"YQ=="}"#), ("/v3/maintenance/status", "{}")]
        {
            let refusal = site.curl(0, path, &["-d", body]);
            assert!(refusal.contains("user name is empty"), "{refusal}");
        }
        assert!(running.stop().success());
    }
}
