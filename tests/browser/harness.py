"""What the browser tests run: a cluster, a worker with test networks, nginx, and Chromium."""

import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

from selenium import webdriver

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
PATIENCE_S = 90
QUIET = os.environ | {"RUST_LOG": "error"}
NGINX = shutil.which("nginx", path=f"{os.environ.get('PATH', '')}:/usr/sbin")


def wait_for(condition: Callable[[], Any], what: str) -> Any:
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + PATIENCE_S
    while not (found := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {PATIENCE_S} s: {what}")
        time.sleep(0.1)
    return found


def stop(process: subprocess.Popen) -> None:
    process.send_signal(signal.SIGTERM)
    process.wait(PATIENCE_S)


def toml(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key} = {toml(it)}" for key, it in value.items()) + "}"
    return f"[{', '.join(map(toml, value))}]" if isinstance(value, list) else json.dumps(value)


class Cluster:
    """Three coordinators, and workers that run the sample network, each in its own process."""

    def __init__(self, binary: str, workers: int = 3, tls: bool = False) -> None:
        self.binary, self.tls = binary, tls
        self.temporary = tempfile.TemporaryDirectory()
        self.folder = pathlib.Path(self.temporary.name)
        self.certificates = self.folder / "dev" / "certificates"
        self.children: list[subprocess.Popen] = []
        self.restarted: list[subprocess.Popen] = []  # coordinators, which are stopped after all workers
        command = [binary, "--output", "json", "dev", "--processes", "--etcd", "--base-port", "0"]
        command += ["--dir", str(self.folder / "dev")]
        output = self.folder / "dev.out"
        with output.open("w") as file:
            self.process = subprocess.Popen(command + ["--tls"] * tls, stdout=file, env=QUIET)
        ready = r'^\{"event":"ready".*\n'
        line = wait_for(lambda: re.search(ready, output.read_text(), re.MULTILINE), "a cluster")
        self.ready = json.loads(line[0])
        self.page = self.ready["page"]
        self.context = None
        if tls:
            self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            self.context.load_verify_locations(self.certificates / "ca.pem")
            own = self.certificates / "dev"
            self.context.load_cert_chain(f"{own}.pem", f"{own}.key")
        self.workers: dict[str, subprocess.Popen] = {}
        if workers:
            self.start_sample(workers)

    def start_sample(self, workers: int) -> None:
        for name in (f"w{number + 1}" for number in range(workers)):
            options = ["--sample", "--name", name, "--listen", "127.0.0.1:0", "--ttl", "5s"]
            self.workers[name] = self.spawn("worker", "run", *options, account="worker")
        wait_for(lambda: len(self.call("worker/list", {})["workers"]) == workers, "the workers")
        self.run("network", "apply", str(ROOT / "config/networks/visits.toml"))

    def command(self, *arguments: str, account: str = "dev") -> list[str]:
        command = [self.binary, "--endpoints", ",".join(self.ready["endpoints"])]
        if self.tls:
            own = self.certificates / account
            command += ["--ca", f"{self.certificates}/ca.pem"]
            command += ["--cert", f"{own}.pem", "--key", f"{own}.key"]
        return [*command, "--timeout", "30s", *arguments]

    def run(self, *arguments: str) -> None:
        subprocess.run(self.command(*arguments), check=True, stdout=subprocess.DEVNULL)

    def spawn(self, *arguments: str, account: str = "dev") -> subprocess.Popen:
        """Starts a command that is stopped with the cluster."""
        command = self.command(*arguments, account=account)
        child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, env=QUIET)
        self.children.append(child)
        return child

    def call(self, path: str, body: dict) -> dict:
        """Calls the HTTP API as the administrator."""
        return self.post(f"{self.page}v1/{path}", body)

    def call_etcd(self, path: str, body: dict) -> dict:
        """Calls etcd's JSON gateway as the administrator."""
        address = self.ready["endpoints"][0].rpartition("//")[2]
        return self.post(f"{'https' if self.tls else 'http'}://{address}/v3/{path}", body)

    def post(self, url: str, body: dict) -> dict:
        request = urllib.request.Request(url, json.dumps(body).encode())
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE_S, context=self.context) as found:
                return json.load(found)
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{url}: {error.read().decode()}") from None

    def account(self, name: str, *permissions: str) -> str:
        """Creates an account, and returns its token."""
        self.run("role", "set", name, *(f"--allow={it}" for it in permissions))
        self.run("account", "set", name, "--role", name)
        self.run("account", "token", name, "--file", str(self.folder / f"{name}.token"))
        return (self.folder / f"{name}.token").read_text().strip()

    def start_worker(self, name: str, *networks: str) -> None:
        """Starts a worker with the components `timer` and `stage`, and least privilege."""
        if self.tls:
            own = [f"write networks:{it}" for it in networks]
            self.account(name, f"write workers:{name}", "read workers", *own)
            place = ["--dir", str(self.certificates), "--address", "127.0.0.1"]
            self.run("certificate", "worker", name, *place)
        stage = [sys.executable, "-S", str(ROOT / "tests/browser/stage.py")]
        components = self.folder / f"{name}-components.toml"
        components.write_text(f"[timer]\nsource = {{ every_ms = 50 }}\n[stage]\ncommand = {json.dumps(stage)}\n")
        options = ["--name", name, "--listen", "127.0.0.1:0", "--components", str(components)]
        self.spawn("worker", "run", *options, account=name)

    def apply(self, name: str, edges: str, configs: dict, **policy: Any) -> None:
        """Applies a network with edges such as `a>b b>c`. A process without input is a timer."""
        pairs = [edge.split(">") for edge in edges.split()]
        senders, receivers = ({pair[side] for pair in pairs} for side in (0, 1))
        processes = [{"id": it, "component": "timer"} for it in sorted(senders - receivers)]
        for it in sorted(receivers):
            config = {"is_last": it not in senders} | configs.get(it, {})
            processes.append({"id": it, "component": "stage", "config": config})
        connections = [{"from": one, "to": other, "rate": 5000} for one, other in pairs]
        file = self.folder / f"{name}.toml"
        network = {"policy": policy, "processes": processes, "connections": connections}
        file.write_text("".join(f"{key} = {toml(value)}\n" for key, value in network.items()))
        self.run("network", "apply", str(file))

    def leader(self) -> dict:
        """Returns the leader's entry in `ready["members"]`."""
        leader_id = wait_for(lambda: self.call("cluster/status", {})["leader_id"], "a leader")
        return next(it for it in self.ready["members"] if it["member_id"] == leader_id)

    def end_session_of(self, name: str) -> None:
        """Saves the wait for the expiry of a killed worker."""
        for worker in self.call("worker/list", {})["workers"]:
            if worker["name"] == name and worker["session"]:
                self.call("session/close", {"session": worker["session"], "holder_stopped": True})

    def restart(self, member: dict) -> None:
        """Starts a coordinator that was killed."""
        command = [self.binary, "serve", "--log", "off", "--config", member["config"]]
        self.restarted.append(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        member["pid"] = self.restarted[-1].pid

    def stop(self) -> None:
        for process in [*reversed(self.children), self.process, *self.restarted]:
            stop(process)
        self.temporary.cleanup()


class ShardWorker:
    """Owns shards by heartbeats, as in docs/guides/heartbeats.md. Its name in the cluster is `SET.NAME`."""

    def __init__(self, cluster: Cluster, shard_set: str, name: str, **options: Any) -> None:
        self.cluster = cluster
        self.request = {"set": shard_set, "name": name, "address": f"{name}.example.com:8080", **options}
        self.is_killed = threading.Event()
        # If this is set, the worker gives back every shard with it.
        self.error: str | None = None
        self.ignores_releases = False
        threading.Thread(target=self.run, daemon=True).start()

    def run(self) -> None:
        while not self.is_killed.is_set():
            try:
                response = self.cluster.call("partition/heartbeat", self.request)
            except (AssertionError, OSError, http.client.HTTPException):
                time.sleep(0.2)
                continue
            outcome = {"type": "failed", "error": self.error} if self.error else {"type": "released"}
            ended = [it for it in response["shards"] if (it["release"] and not self.ignores_releases) or self.error]
            reports = [{"partition": it["partition"], "token": it["token"], **outcome} for it in ended]
            self.request |= {"cursor": response["cursor"], "reports": reports}

    def kill(self) -> None:
        """Stops the heartbeats, so that the session expires."""
        self.is_killed.set()


@contextlib.contextmanager
def shard_set(
    cluster: Cluster, name: str, shards: int | list[str], workers: str, **options: Any
) -> Iterator[dict[str, ShardWorker]]:
    """Creates a hashed or named set with a worker for each letter of `workers`, and waits until all of them serve shards."""
    if isinstance(shards, int):
        cluster.run("shards", "create", name, str(shards))
    else:
        cluster.run("shards", "create", name, "--named")
        cluster.run("shards", "add", name, "--", *shards)
    running = {it: ShardWorker(cluster, name, it, **options) for it in workers}

    def is_served() -> bool:
        owners = [
            it for it in cluster.call("worker/list", {})["workers"] if it["name"].startswith(f"{name}.") and it["partitions"]
        ]
        summary = cluster.call("partition/get-shard-set", {"name": name})["shard_set"]
        return len(owners) == len(workers) and summary["serving"] == summary["count"]

    try:
        wait_for(is_served, f"owners for the shards of {name}")
        yield running
    finally:
        for worker in running.values():
            worker.kill()


@contextlib.contextmanager
def reported_ring(cluster: Cluster, workers: int, unreachable: str, error: str) -> Iterator[Callable[[bool], None]]:
    """Registers workers that each send to the next three, and reports their links.

    Yields a function that reports the links to `unreachable` as up or broken.
    """
    names = [f"r{number:04}" for number in range(workers)]
    sessions = {it: cluster.call("session/open", {"ttl_ms": 600_000})["session"] for it in names}
    for name, session in sessions.items():
        labels = {"own": name, "network:ring": "yes"}
        cluster.call("worker/register", {"name": name, "session": session, "address": f"{name}:1", "labels": labels})
    edges = [(name, names[(at + step) % workers]) for at, name in enumerate(names) for step in (1, 2, 3)]
    spec = {
        "processes": [{"id": it, "component": "ring-step", "requires": {"own": it}} for it in names],
        "connections": [{"from": one, "to": other} for one, other in edges],
        "policy": {"partitions": workers, "strategy": "round-robin"},
    }
    cluster.call("network/apply", {"name": "ring", "spec": spec})

    def links() -> list[dict] | None:
        found = cluster.call("store/range", {"selector": {"kind": "link", "prefix": "r"}, "limit": len(edges)})["records"]
        return [it["value"] for it in found] if len(found) == len(edges) else None

    def report(chosen: list[dict], is_up: bool) -> None:
        reports: dict[str, list[dict]] = {}
        for link in chosen:
            one, other = link["from"]["worker"], link["to"]["worker"]
            seen = {"up": True} if is_up else {"broken": error}
            reports.setdefault(one, []).append({"from": one, "to": other, "epoch": link["epoch"]} | seen)
        for name, own in reports.items():
            cluster.call("holder/report-links", {"session": sessions[name], "reports": own})

    found = wait_for(links, "all links")
    failing = [it for it in found if it["to"]["worker"] == unreachable]
    report([it for it in found if it not in failing], True)
    report(failing, False)
    yield lambda is_up: report(failing, is_up)
    cluster.run("network", "delete", "ring")
    for name, session in sessions.items():
        cluster.call("worker/leave", {"name": name, "session": session})


class Proxy:
    """nginx with the configuration that docs/guides/http.md prints. It terminates TLS."""

    def __init__(self, cluster: Cluster) -> None:
        self.folder = pathlib.Path(tempfile.mkdtemp(dir=cluster.folder))
        for arguments in (["init"], ["member", "ops", "--address", "127.0.0.1"]):
            command = [cluster.binary, "certificate", *arguments, "--dir", str(self.folder)]
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        # nginx cannot bind port 0, but it adopts the sockets that the variable NGINX lists.
        with socket.create_server(("127.0.0.1", 0)) as listener:
            address = f"127.0.0.1:{listener.getsockname()[1]}"
            (self.folder / "nginx.conf").write_text(self.configuration(cluster, address))
            self.process = subprocess.Popen(
                [NGINX, "-p", self.folder, "-c", "nginx.conf", "-e", "error.log"],
                env={"NGINX": f"{listener.fileno()};"},
                pass_fds=[listener.fileno()],
            )
        self.page = f"https://{address}/quorate/"
        cluster.children.append(self.process)

    def configuration(self, cluster: Cluster, address: str) -> str:
        text = (ROOT / "docs/guides/http.md").read_text().split("```nginx\n")[1].split("```")[0]
        replacements = {
            "listen 443": f"listen {address}",
            "/etc/nginx/ca.pem": f"{(cluster.certificates if cluster.tls else self.folder)}/ca.pem",
            "/etc/nginx": str(self.folder),
            "coordinators.example.com": "localhost",
            "https://quorate/": "https://quorate/" if cluster.tls else "http://quorate/",
        }
        for member in cluster.ready["members"]:
            own = urllib.parse.urlsplit(member["metrics"]).netloc
            replacements[f"10.0.0.{member['member_id']}:7301"] = own
        for documented, local in replacements.items():
            assert documented in text, documented
            text = text.replace(documented, local)
        kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        paths = "".join(f"{kind}_temp_path {kind};" for kind in kinds)
        main = "daemon off; pid nginx.pid; events {}" + " user root;" * (os.geteuid() == 0)
        return f"{main} http {{ access_log off; {paths}\n{text}}}\n"


def start_browser(scheme: str = "light") -> webdriver.Chrome:
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    options.accept_insecure_certs = True
    flags = ["headless=new", "disable-gpu", "disable-quic", "no-first-run", "no-proxy-server"]
    flags += ["disable-background-networking", "disable-component-update", "disable-sync"]
    flags += ["window-size=1280,860", "host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    flags += ["force-dark-mode"] * (scheme == "dark") + ["no-sandbox"] * (os.geteuid() == 0)
    for flag in flags:
        options.add_argument(f"--{flag}")
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    return webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver")))
