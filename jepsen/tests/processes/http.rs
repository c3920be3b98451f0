//! A program under test can use the HTTP API.

/// Sends a heartbeat, and exits with its status. That ends the run before any fault.
const WORKER: &str = r#"
import http.client, json, sys
connection = http.client.HTTPConnection(sys.argv[1], timeout=30)
connection.request("POST", "/v1/partition/heartbeat", json.dumps({"set": "carts", "name": "a"}))
response = connection.getresponse()
sys.exit(f"status {response.status}: {response.read()}")
"#;

#[test]
fn a_worker_sends_a_heartbeat_over_http_through_the_load_balancer() {
    let mut arguments = Vec::from_iter("--nemesis none --workers 1 --one-address".split(' '));
    arguments.extend(["--setup", "quorate shards create carts 4"]);
    arguments.extend(["--", "python3", "-c", WORKER, "{http_endpoints}"]);
    let Some((_, output)) = crate::run(&arguments) else { return };
    assert!(output.contains("status 200"), "{output}");
}
