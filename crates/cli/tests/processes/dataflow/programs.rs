//! Misbehaving programs and HTTP posts on a real worker: each message is delivered, or fails alone with a reason.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
};

use quorate_node::config::ReservedPort;
use quorate_testkit::internal::{DEADLINE, until_blocking};

use crate::harness::{Cluster, Ran, Running, command, runs};

const COMPONENTS: &str = r#"
[out]
sink = { file = "out" }

[lines]
state = true
command = ["sh", "-c", '''
seq 30000
while read -r line; do
  data=${line%,\"id\":*}; data=${data#*:}
  id=$(printf %s "$line" | sed 's/.*,"id":\([0-9]*\).*/\1/')
  case $data in
    '"latin"') printf 'caf\351\n' ;;
    '"prefix"') printf 'working... ' ;;
    '"nan"') data=NaN ;;
    '"wrong"') id=999 ;;
    '"misspelt"') data='1, "ouput": 1' ;;
    '"endless"') cat /dev/zero ;;
    '"daemon"') setsid sh -c 'while echo; do sleep 1; done' & sleep 0.2; exit 3 ;;
    '"stubborn"') trap '' TERM; echo $$ > pid; sleep 300 ;;
  esac
  printf '{"done": %s, "answer": %s, "save": %s}' "$id" "$data" "$data"
  [ "$data" = '"bare"' ] || echo
done''']

[batch]
batch = { messages = 1 }
command = ["sh", "-c", '''
read -r line
case $line in
  wide) cat /dev/zero ;;
  long) yes "$(printf %09999d 0)" ;;
  daemon) setsid sh -c 'while [ -e components.toml ]; do sleep 1; done' & sleep 0.2 ;;
esac
printf '%s\351\n' "$line"''']

[dies]
source.command = ["sh", "-c", '''
[ -e ran ] && { printf last; exit; }
touch ran; head -c 40000000 /dev/zero; printf '\nfirst\nhal'; exit 3''']

[counts]
source.command = ["sh", "-c", "trap 'echo 3001; exit' TERM; seq 3000; echo > ran; while :; do sleep 1; done"]

[gate]
batch = {}
command = ["sh", "-c", "until [ -e open ]; do sleep 0.1; done; cat"]
"#;

/// A cluster with the network `n`: a chain of processes that are named as their components.
pub(crate) struct Chain(pub(crate) Cluster);

impl Chain {
    pub(crate) fn start(chain: &[&str], more_components: &str) -> Self {
        let this = Self(Cluster::start());
        let mut network = "[policy]\npartitions = 1\n".to_owned();
        for name in chain {
            network += &format!("[[processes]]\nid = '{name}'\ncomponent = '{name}'\n");
        }
        for pair in chain.windows(2) {
            network += &format!("[[connections]]\nfrom = '{}'\nto = '{}'\n", pair[0], pair[1]);
        }
        this.write("n.toml", &network);
        this.write("components.toml", &format!("{COMPONENTS}{more_components}"));
        this.0.run(&["network", "apply", this.0.dir().join("n.toml").to_str().unwrap()]).text(0);
        this
    }

    pub(crate) fn worker(&self) -> Running {
        self.worker_with(&[])
    }

    fn worker_with(&self, environment: &[(&str, &str)]) -> Running {
        let mut worker = command();
        worker.envs(environment.iter().copied());
        worker.current_dir(self.0.dir()).args(["--endpoints", &self.0.endpoints]);
        worker.args([
            "--output",
            "json",
            "worker",
            "run",
            "--name",
            "w",
            "--listen",
            "127.0.0.1:0",
        ]);
        worker.args(["--components", "components.toml", "--limits", "move_max=1s"]);
        let worker = Running::start(&mut worker);
        worker.json_where(|line| line["event"] == "started");
        worker
    }

    pub(crate) fn write(&self, file: &str, text: &str) {
        fs::write(self.0.dir().join(file), text).unwrap();
    }

    fn lines(&self, file: &str, at_least: usize) -> Vec<String> {
        until_blocking(file, || {
            let text = fs::read_to_string(self.0.dir().join(file)).ok()?;
            (text.matches('\n').count() >= at_least).then(|| text.lines().map(Into::into).collect())
        })
    }

    fn request(&self, data: &str) -> Ran {
        self.0.run(&["network", "request", "n", "lines", data, "--message-key", "k"])
    }

    #[track_caller]
    fn assert_failed(&self, reasons: &[&str]) {
        let failed = until_blocking("dead letters", || {
            Some(self.0.json(&["network", "failed", "n"])).filter(|it| it.len() >= reasons.len())
        });
        let found: Vec<_> = failed.iter().map(|row| row["why"].as_str().unwrap()).collect();
        let has = |reason: &&str| found.iter().any(|why| why.contains(reason));
        assert!(found.len() == reasons.len() && reasons.iter().all(has), "{found:?}");
    }
}

#[test]
#[ignore = "slow"]
fn replies_are_parsed_leniently_and_json_is_unchanged() {
    let chain = Chain::start(&["lines"], "");
    let _worker = chain.worker();
    let json = r#"{"z":945.2706955539223,"a":[25000000000000000001,1.10]}"#;
    // The first is larger than a pipe, and so is what the program writes before it reads.
    for data in [&"x".repeat(70_000), "latin", "prefix", "prefix", "bare", json] {
        assert_eq!(chain.request(data).text(0).trim_end(), data);
    }
    assert_eq!(chain.0.run(&["kv", "get", "networks/n/state/lines/k"]).text(0).trim_end(), json);
}

#[test]
#[ignore = "slow"]
fn a_bad_reply_fails_only_its_message() {
    let chain = Chain::start(&["lines"], "");
    let _worker = chain.worker();
    for data in ["nan", "wrong", "misspelt", "endless", "daemon"] {
        assert_ne!(chain.request(data).code, Some(0), "{data}");
        assert_eq!(chain.request("good").text(0), "good\n");
    }
    chain.assert_failed(&["NaN", "expected \"done\"", "`ouput`", "longer than", "exit code 3"]);
}

#[test]
#[ignore = "slow"]
fn a_program_that_ignores_sigterm_is_killed() {
    let chain = Chain::start(&["one", "lines"], "[one]\nsource.file = 'in'");
    chain.write("in", "stubborn\n");
    let _worker = chain.worker();
    let pid = chain.lines("pid", 1)[0].parse().unwrap();
    chain.0.run(&["worker", "drain", "w", "--force"]).text(0);
    until_blocking("it is killed", || !runs(pid));
}

#[test]
#[ignore = "slow"]
fn batch_output_is_bounded_and_need_not_be_utf8() {
    let chain = Chain::start(&["batch", "out"], "");
    let _worker = chain.worker();
    chain.0.run_with(&["network", "send", "n", "batch"], b"wide\nlong\ndaemon\ncaf\n");
    chain.assert_failed(&["message_bytes_max", "wrote more than"]);
    assert_eq!(fs::read(chain.0.dir().join("out")).unwrap(), b"daemon\xe9\ncaf\xe9\n");
}

#[test]
#[ignore = "slow"]
fn a_source_command_that_dies_is_restarted() {
    let chain = Chain::start(&["dies", "out"], "");
    let mut worker = chain.worker();
    chain.lines("out", 2);
    chain.assert_failed(&["message_bytes_max", "incomplete line"]);
    assert!(worker.stop().success());
    assert_eq!(chain.lines("out", 2), ["first", "last"]);
}

#[test]
#[ignore = "slow"]
fn a_graceful_stop_loses_no_line_in_the_pipe() {
    let chain = Chain::start(&["counts", "gate", "out"], "");
    let mut worker = chain.worker();
    chain.lines("ran", 1);
    assert!(worker.stop().success());
    chain.write("open", "");
    let _worker = chain.worker();
    let expected: Vec<_> = (1..=3001).map(|it| it.to_string()).collect();
    assert_eq!(chain.lines("out", 3001)[..3001], expected);
}

/// Posts a number of two digits.
fn send_post(address: SocketAddr, number: usize) -> TcpStream {
    let mut stream = until_blocking("it listens", || TcpStream::connect(address).ok());
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    write!(stream, "POST / HTTP/1.0\r\ncontent-length: 2\r\n\r\n{number}").unwrap();
    stream
}

/// Returns the response to a post, which is empty if the connection broke.
fn response(mut stream: TcpStream) -> String {
    let mut response = String::new();
    let _ = stream.read_to_string(&mut response);
    response
}

#[test]
#[ignore = "slow"]
fn by_default_no_post_is_acknowledged_that_a_crash_can_lose() {
    let port = ReservedPort::new().unwrap();
    let address = port.address();
    let components = format!(
        r#"[posts]
source.http = '{address}'
[stalls]
batch = {{}}
command = ["sh", "-c", "read -r line; [ $line = 10 ] || {{ echo > stalled; sleep 300; }}; echo $line"]"#
    );
    let chain = Chain::start(&["posts", "stalls", "out"], &components);
    let worker = chain.worker();
    assert!(response(send_post(address, 10)).contains(" 200 "));
    assert_eq!(fs::read(chain.0.dir().join("out")).unwrap(), b"10\n");

    let in_flight = send_post(address, 11);
    chain.lines("stalled", 1);
    drop(worker);
    assert_eq!(response(in_flight), "");
}

#[test]
#[ignore = "slow"]
fn a_batch_command_fails_a_message_whose_key_it_would_lose_before_state() {
    let chain = Chain::start(&["cat", "lines"], "[cat]\ncommand = ['cat']\nbatch = {}");
    let _worker = chain.worker();
    chain.0.run_with(&["network", "send", "n", "cat", "--keyed"], b"ann\tkeyed\n").text(1);
    chain.assert_failed(&["batch.keys"]);
    assert!(!chain.0.run(&["kv", "list", "networks/n/state/"]).text(0).contains("keyed"));
    chain.0.run_with(&["network", "send", "n", "cat"], b"keyless\n").text(0);
}

#[test]
#[ignore = "slow"]
fn a_program_inherits_neither_credentials_nor_the_secrets_of_other_components() {
    let components = r#"
[show]
source.command = ["sh", "-c", 'echo "$BILLING,$TENANT,$QUORATE_PROFILE,$OTHER"']
[billing]
sink.http = "http://127.0.0.1:1/"
request = { bearer_token.env = "BILLING", headers.X-Tenant.env = "TENANT" }
"#;
    let chain = Chain::start(&["show", "out"], components);
    chain.write("profile.toml", "");
    let secrets = [("BILLING", "a"), ("TENANT", "b"), ("QUORATE_PROFILE", "profile.toml")];
    let _worker = chain.worker_with(&[&secrets[..], &[("OTHER", "kept")]].concat());
    assert_eq!(chain.lines("out", 1), [",,,kept"]);
}

#[test]
#[ignore = "slow"]
fn a_graceful_stop_loses_no_accepted_post() {
    let port = ReservedPort::new().unwrap();
    let address = port.address();
    let posts = format!("[posts]\nsource.http = '{address}'\nrespond = 'accepted'");
    let chain = Chain::start(&["posts", "gate", "out"], &posts);
    let post = |number: usize| {
        let response = response(send_post(address, number));
        assert!(response.contains(" 202 "), "{response}");
    };
    for numbers in [10..20, 20..30] {
        let mut worker = chain.worker();
        numbers.for_each(post);
        assert!(worker.stop().success());
    }
    chain.write("open", "");
    for last in [30, 31] {
        let mut worker = chain.worker();
        post(last);
        let expected: Vec<_> = (10..=last).map(|it| it.to_string()).collect();
        assert_eq!(chain.lines("out", expected.len()), expected);
        assert!(worker.stop().success());
    }
}

#[test]
#[ignore = "slow"]
fn a_program_sets_a_timer_and_forgets_its_state_when_it_fires() {
    let session = r#"
[session]
state = true
command = ["sh", "-c", '''
while read -r line; do
  id=$(printf %s "$line" | sed 's/.*,"id":\([0-9]*\).*/\1/')
  case $line in
    *'"timer":'*) printf '{"done": %s, "forget": true, "out": [{"data": %s}]}\n' "$id" "$line" ;;
    *) printf '{"done": %s, "save": "open", "answer": "ok", "timers": [{"name": "end", "after_ms": 50}]}\n' "$id" ;;
  esac
done''']
"#;
    let chain = Chain::start(&["session", "out"], session);
    let _worker = chain.worker();
    chain.0.run(&["network", "request", "n", "session", "hello"]).text(0);
    let firing = r#"{"data":"end","id":2,"key":"","state":"open","timer":"end"}"#;
    assert_eq!(chain.lines("out", 1), [firing]);
    assert!(!chain.0.run(&["kv", "list", "networks/n/state/"]).text(0).contains("session"));
}

#[test]
#[ignore = "slow"]
fn a_program_that_dies_before_it_reads_fails_its_partition_and_no_message() {
    let scripts = [
        (
            r#"while read -r line; do id=${line##*\"id\":}; echo "{\"done\":${id%%[!0-9]*},\"out\":[{\"data\":\"row\"}]}"; done"#,
            "",
        ),
        ("cat", "batch = {}"),
    ];
    for (script, more) in scripts {
        let components = format!(
            "[in]\nsource.file = 'in'\n[broken]\ncommand = ['sh', '-c', '''[ -e fixed ] || exit 1; {script}''']\n{more}"
        );
        let chain = Chain::start(&["in", "broken", "out"], &components);
        chain.write("in", "row\n");
        let _worker = chain.worker();
        until_blocking("the failure", || {
            let row = chain.0.json(&["partition", "list"]).remove(0);
            row["status"] != "serving" && row.to_string().contains("exit code 1 before it read")
        });
        chain.write("fixed", "");
        assert_eq!(chain.lines("out", 1), ["row"]);
        chain.assert_failed(&[]);
    }
}
