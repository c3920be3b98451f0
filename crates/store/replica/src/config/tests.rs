//! Defaults, precedence, and what is refused with which words.

use std::path::PathBuf;

use quorate_core::{SETTINGS, cluster::setting::section_of};

use super::*;

const MINIMAL: &str = r#"
[node]
id = 2

[cluster]
initial_members = [
  { id = 1, peer = "127.0.0.1:7201", client = "127.0.0.1:7101" },
  { id = 2, peer = "127.0.0.1:7202", client = "127.0.0.1:7102" },
]
"#;

fn problems(change: impl FnOnce(&mut Config)) -> String {
    let mut config = Config::from_toml(MINIMAL).unwrap();
    change(&mut config);
    config.validate().unwrap_err().to_string()
}

fn variables(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
}

#[test]
fn example_files_are_one_cluster() {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../../config");
    let configs: Vec<_> = (1..=3)
        .map(|id| {
            let text = std::fs::read_to_string(folder.join(format!("node{id}.toml"))).unwrap();
            Config::from_toml(&text).unwrap()
        })
        .collect();
    for (config, id) in configs.iter().zip(1..) {
        assert_eq!(config.node.id, MemberId(id));
        assert_eq!(config.cluster, configs[0].cluster, "node {id}");
        assert_eq!(config.listen, Listen::of(MemberId(id)), "node {id}");
        assert_eq!(config.client_address(), config.listen.client.to_string());
        assert_eq!(config.peer_address(), config.listen.peer.to_string());
        // What the files show, commented or not, is what is in force without them.
        let built = Config::new(config.node.id, &config.node.data_dir, config.cluster.clone());
        assert_eq!(*config, built, "node {id}");
    }
}

/// A shipped file, and what it is with every commented field in it.
fn shipped(name: &str) -> (String, String) {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../../config");
    let text = std::fs::read_to_string(folder.join(name)).unwrap();
    // A commented setting looks like `# name = value`, without prose around it.
    let uncommented: String = text
        .lines()
        .map(|line| match line.strip_prefix("# ") {
            Some(setting) if setting.split_once(" = ").is_some_and(|(name, _)| is_field(name)) => {
                format!("{setting}\n")
            }
            _ => format!("{line}\n"),
        })
        .collect();
    assert_ne!(text, uncommented);
    (text, uncommented)
}

#[test]
fn the_full_file_has_every_field_and_the_defaults() {
    let (text, uncommented) = shipped("full.toml");
    let config = Config::from_toml(&uncommented).unwrap();
    let sections = &config.settings;
    let all = [&sections.partitions, &sections.resources, &sections.connections, &sections.health];
    let found: Vec<_> = all.into_iter().flatten().map(|(name, value)| (&**name, *value)).collect();
    for setting in SETTINGS.iter().filter(|setting| section_of(setting.name).is_some()) {
        assert!(found.contains(&(setting.name, setting.default)), "{}", setting.name);
        // A switch says what 1 and 0 mean.
        let bounds = match setting.max {
            1 => "1 yes, 0 no.".to_owned(),
            max => format!("From {} to {max}.", setting.min),
        };
        assert!(text.replace("\n# ", " ").contains(&bounds), "{}", setting.name);
    }
    let (_, node) = shipped("node1.toml");
    let fields = |text: &str| text.lines().filter(|line| line.contains(" = ")).count();
    assert_eq!(fields(&uncommented) - found.len(), fields(&node), "as node1.toml, and settings");
}

#[test]
fn commented_examples_are_valid_and_defaults() {
    let (text, uncommented) = shipped("node1.toml");
    let config = Config::from_toml(&uncommented).unwrap();
    let mut plain = Config::from_toml(&text).unwrap();
    // The defaults that are applied where the values are used.
    plain.raft.silence_ms_max = Some(plain.raft.election_ms_min);
    plain.limits.etcd_write_bytes_max = Some(1536 << 10);
    plain.log.slow_request_ms = Some(100);
    assert_eq!(Config { advertise: Advertise::default(), ..config.clone() }, plain);
    assert_eq!(config.client_address(), plain.client_address());
}

#[test]
fn seeds_replace_the_id_and_come_from_the_file_or_a_variable() {
    let read = |text: &str, seeds: Option<&str>| {
        let variable = seeds.map(|seeds| ("QUORATE_CLUSTER_SEEDS".to_owned(), seeds.to_owned()));
        Config::from_toml_with(text, variable).map_err(|error| error.to_string())
    };
    let (text, uncommented) = shipped("seeds.toml");
    assert_eq!(read(&text, None).unwrap().seeds.unwrap().replace_voters_after_ms, None);
    let seeds = read(&uncommented, Some("b:1, a:1,b:1")).unwrap().seeds.unwrap();
    assert_eq!(seeds.distinct(), ["a:1", "b:1"]);
    assert_eq!(seeds.replace_voters_after_ms, Some(300_000));
    let seeded = Config::seeded(Cluster::default().name, "data/node1", vec!["a:1".into()]);
    assert_eq!(read("", Some("a:1")).unwrap(), seeded);

    let ten: Vec<_> = (1..=10).map(|port| format!("a:{port}")).collect();
    for (text, seeds, says) in [
        ("", None, "set node.id or cluster.seeds"),
        ("", Some(""), "cluster.seeds[0]"),
        ("", Some("a:1,http://b:1"), r#"seeds[1] = "http://b:1": must be host:port, not a URL"#),
        ("advertise.peer = 'https://a:1'", Some("a:1"), "not a URL"),
        ("node.id = 1\ncluster.join = ['http://a:1']", None, "not a URL"),
        ("", Some(&*ten.join(",")), "at most 9"),
        ("node.id = 1", Some("a:1"), "node.id = 1: must be absent"),
        ("cluster.join = ['a:1']", Some("a:1"), "cluster.join"),
        ("cluster.replace_voters_after_ms = '1s'", Some("a:1"), "at least 2 x"),
        ("node.id = 1\ncluster.replace_voters_after_ms = 9000", None, "without cluster.seeds"),
    ] {
        let error = read(text, seeds).unwrap_err();
        assert!(error.contains(says), "{error}");
    }
}

#[test]
fn the_silence_of_a_leader_is_read_and_checked() {
    let (text, _) = shipped("node1.toml");
    let set = |value: &str| [("QUORATE_RAFT_SILENCE_MS_MAX".to_owned(), value.to_owned())];
    let read = |value| Config::from_toml_with(&text, set(value));
    assert_eq!(read("450ms").unwrap().raft.silence_ms_max, Some(450));
    let rule = "from 3 x raft.heartbeat_ms = 450 to raft.election_ms_min = 600";
    for value in ["449", "601"] {
        assert_eq!(
            read(value).unwrap_err().to_string(),
            format!("raft.silence_ms_max = {value}: must be {rule}")
        );
    }
}

#[test]
fn the_largest_etcd_write_fits_into_a_request() {
    let (text, _) = shipped("node1.toml");
    let set = |value: &str| [("QUORATE_LIMITS_ETCD_WRITE_BYTES_MAX".to_owned(), value.to_owned())];
    let read = |value| Config::from_toml_with(&text, set(value));
    assert_eq!(read("4194304").unwrap().limits.etcd_write_bytes_max, Some(4 << 20));
    let error = read("4194305").unwrap_err().to_string();
    assert!(error.ends_with("to limits.request_bytes_max, which is 4194304"), "{error}");
}

fn is_field(name: &str) -> bool {
    name.chars().all(|c| c.is_ascii_lowercase() || c == '_')
}

#[test]
fn listens_by_id_when_not_told() {
    let config = Config::from_toml(MINIMAL).unwrap();
    assert_eq!(config.listen.client.to_string(), "127.0.0.1:7102");
    assert_eq!(config.listen.peer.to_string(), "127.0.0.1:7202");
    assert_eq!(config.listen.metrics.to_string(), "127.0.0.1:7302");
    assert_eq!(config.node.data_dir, PathBuf::from("data/node2"));
}

#[test]
fn unknown_fields_and_sections_are_named() {
    for (text, named) in [
        ("[node]\nid = 1\ncolour = 2\n", "colour"),
        ("[node]\nid = 1\n[rafft]\nheartbeat_ms = 1\n", "rafft"),
        ("[node]\nid = 1\n[raft]\nheartbeat = 1\n", "heartbeat_ms"),
        ("[node]\nid = 1\n[[cluster.initial_members]]\nid = 1\nadress = \"x\"\n", "adress"),
    ] {
        let message = Config::from_toml(text).unwrap_err().to_string();
        assert!(message.contains("unknown field"), "{message}");
        assert!(message.contains(named), "{message}");
        assert!(message.contains("line"), "{message}");
    }
}

#[test]
fn missing_and_mistyped_fields_are_named() {
    for (text, named) in [
        ("", "node"),
        ("[node]\ndata_dir = \"x\"\n", "id"),
        ("[node]\nid = \"one\"\n", "one"),
        ("[node]\nid = -1\n", "-1"),
        ("[node]\nid = 1\n[listen]\nclient = \"here\"\n", "client"),
        ("[node]\nid = 1\n[cluster]\nname = \"a b\"\n", "A-Za-z0-9"),
    ] {
        let message = Config::from_toml(text).unwrap_err().to_string();
        assert!(message.contains(named), "{text}: {message}");
    }
}

#[test]
fn broken_rules_name_field_value_and_rule() {
    for (message, expected) in [
        (problems(|c| c.node.id = MemberId(0)), "node.id = 0: must be at least 1"),
        (problems(|c| c.raft.heartbeat_ms = 1), "raft.heartbeat_ms = 1: must be from 5 to 10000"),
        (
            problems(|c| c.raft.election_ms_min = 449),
            "raft.election_ms_min = 449: must be at least 3 x raft.heartbeat_ms = 450",
        ),
        (
            problems(|c| c.raft.election_ms_max = 700),
            "raft.election_ms_max = 700: must be at least raft.election_ms_min + raft.heartbeat_ms = 750",
        ),
        (
            problems(|c| c.cluster.initial_members.clear()),
            "cluster.initial_members = []: must be a list of at least one member",
        ),
        (
            problems(|c| c.cluster.initial_members[1].id = MemberId(1)),
            "cluster.initial_members = 1, 1: must be a list without duplicate ids",
        ),
        (
            problems(|c| c.cluster.initial_members[1].peer = "127.0.0.1:7101".into()),
            "cluster.initial_members = 1, 2: must be a list without duplicate addresses",
        ),
        (
            problems(|c| c.cluster.initial_members[0].peer = "nowhere".into()),
            "cluster.initial_members[0].peer = \"nowhere\": must be host:port with a port above 0",
        ),
        (
            problems(|c| c.advertise.client = Some("host:0".into())),
            "advertise.client = \"host:0\": must be host:port with a port above 0",
        ),
        (
            problems(|c| c.limits.deadline_ms_default = 70_000),
            "limits.deadline_ms_default = 70000: must be from 1 to 60000",
        ),
        (
            problems(|c| c.health.webhook_timeout_ms = 1),
            "health.webhook_timeout_ms = 1: must be from 10 to 60000",
        ),
        (problems(|c| c.limits.proposals_max = 0), "limits.proposals_max = 0: must be from 1"),
        (problems(|c| c.storage.cache_bytes = 5), "storage.cache_bytes = 5: must be from 1048576"),
    ] {
        assert!(message.contains(expected), "{message}\nis not\n{expected}");
    }
}

#[test]
fn a_webhook_is_a_url() {
    let with = |url: &str| {
        let mut config = Config::from_toml(MINIMAL).unwrap();
        config.health.webhook_url = url.into();
        config.validate().map_err(|error| error.to_string())
    };
    for url in [
        "",
        "http://127.0.0.1:9000",
        "http://alerts.example:80/a/b?c=d",
        "http://[::1]:9/",
        "https://a:443/",
        "http://a/",
        "https://u:p@a/",
        "https://alerts.example/hook",
    ] {
        assert_eq!(with(url), Ok(()), "{url}");
    }
    for url in [
        "http://a:0/",
        "https://a:0/",
        "a:80",
        "/x",
        "http://u:secret@a:0/secret",
        "htp://u:secret@a/",
        "http://",
        "ftp://a:1/",
    ] {
        let error = with(url).unwrap_err();
        assert!(error.starts_with("health.webhook_url = ") && !error.contains("secret"), "{error}");
    }
}

#[test]
fn webhook_options_are_checked_and_never_shown() {
    let text = |options: &str| {
        let url = "webhook_url = 'http://a/secret'";
        format!("{MINIMAL}[health]\n{url}\n[health.webhook_request]\n{options}\n")
    };
    let read = |options| Config::from_toml_with(&text(options), []);
    assert!(!format!("{:?}", read("password = 'secret'").unwrap()).contains("secret"));
    for (options, why) in
        [("pasword = 'secret'", "pasword"), ("password.file = '/absent'", "/absent")]
    {
        let error = read(options).unwrap_err().to_string();
        assert!(error.contains(why) && !error.contains("secret"), "{error}");
    }
}

#[test]
fn a_webhook_stands_beside_the_settings_of_its_section() {
    let text =
        format!("{MINIMAL}[health]\nwebhook_url = \"http://a:1\"\nhealth_interval_ms = 700\n");
    let variables = variables(&[
        ("QUORATE_HEALTH_WEBHOOK_URL", "http://b:2/x"),
        ("QUORATE_HEALTH_WEBHOOK_TIMEOUT_MS", "300"),
    ]);
    let config = Config::from_toml_with(&text, variables).unwrap();
    let expected =
        Health { webhook_url: "http://b:2/x".into(), webhook_timeout_ms: 300, ..Health::default() };
    assert_eq!(config.health, expected);
    assert_eq!(config.settings.health, [("health_interval_ms".to_owned(), 700)].into());
    assert_eq!(Config::from_toml(&text).unwrap().health.webhook_url, "http://a:1");
}

#[test]
fn every_problem_is_listed() {
    let message = problems(|config| {
        config.raft.purge_entries = 0;
        config.limits.request_bytes_max = 0;
    });
    assert_eq!(message.lines().count(), 2, "{message}");
}

#[test]
fn variables_of_kubernetes_services_are_left_alone() {
    let links = [
        ("QUORATE_METRICS_SERVICE_HOST", "10.96.4.8"),
        ("QUORATE_METRICS_SERVICE_PORT", "7301"),
        ("QUORATE_METRICS_SERVICE_PORT_HTTP", "7301"),
        ("QUORATE_METRICS_PORT", "tcp://10.96.4.8:7301"),
        ("QUORATE_NODE_PORT_7301_TCP", "tcp://10.96.4.8:7301"),
        ("QUORATE_NODE_PORT_7301_TCP_ADDR", "10.96.4.8"),
    ];
    let config = Config::from_toml_with(MINIMAL, variables(&links)).unwrap();
    assert_eq!(config, Config::from_toml(MINIMAL).unwrap());
    let mistyped = variables(&[("QUORATE_RAFT_HEARTBEAT", "200")]);
    let said = Config::from_toml_with(MINIMAL, mistyped).unwrap_err().to_string();
    assert!(said.contains("QUORATE_RAFT_HEARTBEAT") && said.contains("unknown field"), "{said}");
}

#[test]
fn a_data_directory_may_be_in_the_home_directory() {
    let text = MINIMAL.replace("id = 2\n", "id = 2\ndata_dir = \"~/quorate\"");
    let config = Config::from_toml_with(&text, variables(&[("HOME", "/home/ada")])).unwrap();
    assert_eq!(config.node.data_dir, PathBuf::from("/home/ada/quorate"));
    let said = Config::from_toml(&text).unwrap_err().to_string();
    assert!(said.contains("node.data_dir") && said.contains("HOME"), "{said}");
}

#[test]
fn paths_in_a_file_start_at_its_directory() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.toml");
    let text = "cluster.seeds = []\n\
                [security]\nmode = 'tls'\nca = 'ca.pem'\ncertificate = '/a.pem'\nkey = 'keys/a.key'\n\
                members = ['a']\n\
                [health]\nwebhook_url = 'http://a/'\nwebhook_request.bearer_token.file = 'token'\n";
    std::fs::write(&file, text).unwrap();
    std::fs::write(folder.path().join("token"), "secret").unwrap();

    let config = Config::load(&file).unwrap();
    assert_eq!(config.node.data_dir, folder.path().join("data/node1"));
    assert_eq!(config.security.ca, folder.path().join("ca.pem"));
    assert_eq!(config.security.certificate, Path::new("/a.pem"));
    assert_eq!(config.security.key, folder.path().join("keys/a.key"));

    let with_flag = Config::load_with_data_dir(&file, Some("here".as_ref())).unwrap();
    assert_eq!(with_flag.node.data_dir, Path::new("here"));
}

#[test]
fn a_variable_in_a_path_is_refused() {
    for (line, field) in [
        ("node.data_dir = '${HOME}/data'", "node.data_dir"),
        ("security.key = '$HOME/a.key'", "security.key"),
        ("health.webhook_request.ca_file = '${HOME}/ca.pem'", "health.webhook_request"),
    ] {
        let said =
            Config::from_toml(&format!("cluster.seeds = []\n{line}")).unwrap_err().to_string();
        assert!(said.starts_with(field) && said.contains("without variables"), "{said}");
    }
}

#[test]
fn listening_beyond_loopback_needs_a_mode() {
    for listener in ["client", "peer", "metrics"] {
        let read = |host: &str, security: &str| {
            let text = format!("cluster.seeds = []\nlisten.{listener} = '{host}:1'\n{security}");
            Config::from_toml(&text).map_err(|error| error.to_string())
        };
        for host in ["127.0.0.9", "[::1]", "[::ffff:127.0.0.1]"] {
            read(host, "").unwrap();
        }
        for host in ["0.0.0.0", "[::]", "10.0.0.1", "[2001:db8::1]"] {
            read(host, "security.mode = 'plain'").unwrap();
            let said = read(host, "[security]").unwrap_err();
            assert!(said.starts_with(&format!("listen.{listener} = ")), "{said}");
            assert!(said.contains("TLS") && said.contains("mode = \"plain\""), "{said}");
            read(host, "security.admin = 'alice'").unwrap_err();
        }
    }
}

#[test]
fn certificates_need_a_mode_that_uses_them() {
    let read = |mode: &str| {
        let rest = "ca = 'a'\ncertificate = 'b'\nkey = 'c'\nmembers = ['a']\nadmin = 'alice'";
        Config::from_toml(&format!("{MINIMAL}[security]\n{mode}\n{rest}"))
    };
    read("mode = 'tls'").unwrap();
    read("mode = 'both'").unwrap();
    for mode in ["", "mode = 'plain'"] {
        let said = read(mode).unwrap_err().to_string();
        assert!(said.starts_with("security.mode = "), "{said}");
        assert!(said.contains("\"tls\"") && said.contains("\"both\""), "{said}");
    }
}

#[test]
fn files_are_read_as_editors_save_them() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.toml");
    let utf16 = MINIMAL.encode_utf16().flat_map(u16::to_le_bytes);
    std::fs::write(&file, [0xff, 0xfe].into_iter().chain(utf16).collect::<Vec<_>>()).unwrap();
    assert_eq!(Config::load(&file).unwrap().cluster.initial_members.len(), 2);
    std::fs::write(&file, b"[node]\nid = \xff").unwrap();
    let said = Config::load(&file).unwrap_err().to_string();
    assert!(said.ends_with("node.toml: not UTF-8 text; save the file as UTF-8"), "{said}");
}

#[test]
fn an_address_to_listen_on_is_an_ip_and_a_port() {
    let text = format!("{MINIMAL}\n[listen]\nclient = \"localhost:7101\"");
    let said = Config::from_toml(&text).unwrap_err().to_string();
    assert!(said.contains("must be IP:port, such as 127.0.0.1:7101"), "{said}");
}

#[test]
fn environment_wins_over_the_file() {
    let config = Config::from_toml_with(
        MINIMAL,
        variables(&[
            ("QUORATE_DATA_DIR", "/data"),
            ("QUORATE_NODE_ID", "1"),
            ("QUORATE_LISTEN_CLIENT", "0.0.0.0:9000"),
            ("QUORATE_SECURITY_MODE", "plain"),
            ("QUORATE_ADVERTISE_CLIENT", "a.example:9000"),
            ("QUORATE_RAFT_HEARTBEAT_MS", "200ms"),
            ("QUORATE_CLUSTER_NAME", "7"),
            ("QUORATE_LOG_FORMAT", "json"),
            ("QUORATE_ENDPOINTS", "the client's, not ours"),
            ("PATH", "/bin"),
        ]),
    )
    .unwrap();
    assert_eq!(config.node.id, MemberId(1));
    assert_eq!(config.node.data_dir, PathBuf::from("/data"));
    assert_eq!(config.listen.client.to_string(), "0.0.0.0:9000");
    assert_eq!(config.listen.peer.to_string(), "127.0.0.1:7201");
    assert_eq!(config.client_address(), "a.example:9000");
    assert_eq!(config.peer_address(), "127.0.0.1:7201");
    assert_eq!(config.raft.heartbeat_ms, 200);
    assert_eq!(config.cluster.name.as_str(), "7");
    assert_eq!(config.log.format, LogFormat::Json);
}

#[test]
fn durations_may_have_a_unit() {
    let text = "[raft]\nheartbeat_ms = \"0.2s\"\n[limits]\ndeadline_ms_max = 9000\n[health]\n\
                webhook_timeout_ms = \"3s\"\nhealth_interval_ms = \"7s\"\n[partitions]\n\
                balance_cooldown_ms = \"1m\"\nworkers_max = 7\n";
    let config = Config::from_toml(&format!("{MINIMAL}{text}")).unwrap();
    assert_eq!((config.raft.heartbeat_ms, config.limits.deadline_ms_max), (200, 9_000));
    assert_eq!(config.health.webhook_timeout_ms, 3_000);
    assert_eq!(config.settings.health["health_interval_ms"], 7_000);
    let partitions = &config.settings.partitions;
    assert_eq!((partitions["balance_cooldown_ms"], partitions["workers_max"]), (60_000, 7));
    for (wrong, said) in [
        ("[raft]\nheartbeat_ms = \"soon\"", "must be a number and a unit"),
        ("[partitions]\nbalance_cooldown_ms = \"soon\"", "balance_cooldown_ms must be a number"),
        ("[partitions]\nworkers_max = \"7s\"", "workers_max must be a whole number"),
        ("[partitions]\nbalance_pause_ms = \"7s\"", "balance_pause_ms is not a known key"),
    ] {
        let error = Config::from_toml(&format!("{MINIMAL}{wrong}\n")).unwrap_err().to_string();
        assert!(error.contains(said), "{error}");
    }
}

#[test]
fn a_bad_variable_is_named() {
    for (variable, value) in [
        ("QUORATE_RAFT_HEARTBEAT", "5"),
        ("QUORATE_RAFT_HEARTBEAT_MS", "soon"),
        ("QUORATE_LISTEN_PEER", "x"),
    ] {
        let error = Config::from_toml_with(MINIMAL, variables(&[(variable, value)]))
            .unwrap_err()
            .to_string();
        assert!(error.contains(variable), "{error}");
    }
}

#[tokio::test]
async fn listeners_on_port_zero_tell_where_they_are() {
    let listeners = Listeners::local().await.unwrap();
    let member = listeners.member(MemberId(7)).unwrap();
    let config = Config::local(MemberId(7), std::slice::from_ref(&member), "unused");
    config.validate().unwrap();
    assert_eq!(config.client_address(), listeners.client.local_addr().unwrap().to_string());
    assert_eq!(config.peer_address(), listeners.peer.local_addr().unwrap().to_string());

    let taken = Listen { client: listeners.client.local_addr().unwrap(), ..Listen::any_port() };
    let error = Listeners::bind(&taken).await.unwrap_err().to_string();
    assert!(error.contains("listen.client = 127.0.0.1:"), "{error}");
}
