"""Checks kube-apiserver against the loopback URL in the first argument. Compacts that store.

It runs first without its watch cache, so that pages and watches reach the store, and then with it.
"""

import http.client
import ipaddress
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote, urlsplit

ENDPOINT = sys.argv[1]
HOST, TOKEN, PREFIX = urlsplit(ENDPOINT).hostname, uuid.uuid4().hex, "/case-" + uuid.uuid4().hex[:8]
if not ipaddress.IPv4Address(HOST).is_loopback:
    sys.exit("the endpoint must be a loopback address")
with socket.socket() as free:
    free.bind((HOST, 0))
    PORT = free.getsockname()[1]
work = tempfile.TemporaryDirectory()
os.chdir(work.name)
log = os.open("log", os.O_WRONLY | os.O_CREAT, 0o600)
passed, server = 0, None
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
CREDENTIALS = []
if CA := os.environ.get("ETCDCTL_CACERT"):
    OWN = Path(CA).with_name("app")
    CREDENTIALS = [f"--etcd-cafile={CA}", f"--etcd-certfile={OWN}.pem", f"--etcd-keyfile={OWN}.key"]
NS = "/api/v1/namespaces/case"
MAPS = NS + "/configmaps"


def check(name, got, want=True):
    global passed
    if got != want:
        raise RuntimeError(f"{name}: {got!r:.300}, expected {want!r:.300}")
    passed += 1
    print("ok    " + name)


def soon(test, seconds=90):
    end = time.monotonic() + seconds
    while time.monotonic() < end and server.poll() is None:
        try:
            if test():
                return True
        except OSError:
            pass
        time.sleep(0.5)
    return False


def send(path, method="GET", body=None):
    link = http.client.HTTPSConnection(HOST, PORT, timeout=60, context=ssl.create_default_context(cafile="crt"))
    link.request(
        method, path, body and json.dumps(body), {"Authorization": "Bearer " + TOKEN, "Content-Type": "application/json"}
    )
    return link.getresponse()


def api(*args):
    answer = send(*args)
    if answer.status >= 300:
        raise RuntimeError(f"{args[:2]}: {answer.status} {answer.read()[:300]}")
    return json.load(answer)


def kubectl(*args, body=None):
    done = subprocess.run(
        [
            "kubectl",
            "--kubeconfig=config",
            "--cache-dir=cache",
            f"--server=https://{HOST}:{PORT}",
            "--certificate-authority=crt",
            "--token",
            TOKEN,
            "-n",
            "case",
            *args,
        ],
        input=json.dumps(body),
        capture_output=True,
        text=True,
        timeout=120,
    )
    if done.returncode:
        raise RuntimeError(f"kubectl {args}: {done.stderr[-300:]}")
    return done.stdout.split()


def stop():
    if server:
        server.kill()
        server.wait()


def start(name, *flags):
    global server
    stop()
    server = subprocess.Popen(
        [
            "kube-apiserver",
            "--etcd-servers",
            ENDPOINT,
            *CREDENTIALS,
            "--etcd-prefix",
            PREFIX,
            "--bind-address",
            HOST,
            "--advertise-address",
            HOST,
            "--external-hostname",
            HOST,
            f"--secure-port={PORT}",
            "--endpoint-reconciler-type=none",
            "--cert-dir=.",
            "--tls-cert-file=crt",
            "--tls-private-key-file=key",
            "--token-auth-file=tokens",
            "--authorization-mode=RBAC",
            "--service-account-key-file=key",
            "--service-account-signing-key-file=key",
            f"--service-account-issuer=https://{HOST}:{PORT}",
            "--service-cluster-ip-range=127.15.255.0/24",
            *flags,
        ],
        stdin=subprocess.DEVNULL,
        stdout=log,
        stderr=subprocess.STDOUT,
    )
    check(name, soon(lambda: send("/readyz").status == 200, 180))


def item(name, value="0"):
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"v": value}}


def event(name):
    return {"metadata": {"name": name}, "involvedObject": {"kind": "ConfigMap", "namespace": "case", "name": "m000"}}


def version(it):
    return int(it["metadata"]["resourceVersion"])


def brief(it):
    return it["metadata"]["name"], it["data"]["v"]


def watch(since):
    return send(f"{MAPS}?watch=1&timeoutSeconds=120&resourceVersion={since}")


def take(stream, count):
    return [(it["type"], *brief(it["object"])) for it in (json.loads(stream.readline()) for _ in range(count))]


def after(page):
    return f"{MAPS}?limit=50&continue={quote(page['metadata']['continue'])}"


def race(name):
    stream = watch(version(api(MAPS, "POST", item(name))))

    def add(_):
        for _ in range(200):
            it = api(f"{MAPS}/{name}")
            it["data"]["v"] = str(int(it["data"]["v"]) + 1)
            if send(f"{MAPS}/{name}", "PUT", it).status != 409:
                return

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add, range(40)))
    check("four writers lose no update", brief(api(f"{MAPS}/{name}")), (name, "40"))
    check("a watch sees each once, in order", take(stream, 40), [("MODIFIED", name, str(n + 1)) for n in range(40)])


def from_cache():
    lines = send("/metrics").read().decode().splitlines()
    words = ("apiserver_watch_cache_consistent_read_total{", '"configmaps"', 'fallback="false"', 'success="true"')
    return sum(float(it.split()[-1]) for it in lines if all(word in it for word in words))


def main():
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-keyout",
            "key",
            "-out",
            "crt",
            "-subj",
            "/CN=case",
            "-addext",
            "subjectAltName=IP:" + HOST,
        ],
        check=True,
        capture_output=True,
    )
    Path("tokens").write_text(f"{TOKEN},admin,1,system:masters\n")
    Path("config").touch()

    start("ready without the cache", "--watch-cache=false", "--etcd-compaction-interval=0")
    kubectl("create", "namespace", "case")
    names = [f"m{n:03}" for n in range(200)]
    body = {"apiVersion": "v1", "kind": "List", "items": [item(it) for it in names]}
    check("create", len(kubectl("create", "--validate=false", "-o", "name", "-f", "-", body=body)), 200)
    check("a name is taken once", send(MAPS, "POST", item("m000")).status, 409)
    check("kubectl lists in pages", kubectl("get", "cm", "--chunk-size=30", "-o", "name"), ["configmap/" + it for it in names])
    pages = [api(MAPS + "?limit=50")]
    live, stale = watch(version(pages[0])), api(MAPS + "/m120")
    kubectl("patch", "cm", "m120", "-p", '{"data":{"v":"1"}}')
    kubectl("delete", "cm", "m130", "m180")
    api(MAPS, "POST", item("m160x"))
    for _ in range(3):
        pages.append(api(after(pages[-1])))
    check("pages ignore later writes", [brief(it) for page in pages for it in page["items"]], [(it, "0") for it in names])
    check("so do their counts", [it["metadata"].get("remainingItemCount") for it in pages], [150, 100, 50, None])
    want = [("MODIFIED", "m120", "1"), ("DELETED", "m130", "0"), ("DELETED", "m180", "0"), ("ADDED", "m160x", "0")]
    check("live watch", take(live, 4), want)
    check("watch from the past", take(watch(version(pages[0])), 4), want)
    check("a stale update is refused", send(MAPS + "/m120", "PUT", stale).status, 409)
    race("first")
    api(MAPS, "POST", item("large", "x" * 2**20))
    check("the largest ConfigMap", len(api(MAPS + "/large")["data"]["v"]), 2**20)
    api(MAPS + "/large", "DELETE")
    check("an event with the default lease", send(NS + "/events", "POST", event("long")).status, 201)
    kubectl(
        "create",
        "--validate=false",
        "-f",
        "-",
        body={
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": "ballots.case.test"},
            "spec": {
                "group": "case.test",
                "scope": "Namespaced",
                "names": {"plural": "ballots", "kind": "Ballot"},
                "versions": [
                    {
                        "name": "v1",
                        "served": True,
                        "storage": True,
                        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
                    }
                ],
            },
        },
    )
    ballots = "/apis/case.test/v1/namespaces/case/ballots"
    check("a custom resource is served", soon(lambda: send(ballots).status == 200))
    api(ballots, "POST", {"apiVersion": "case.test/v1", "kind": "Ballot", "metadata": {"name": "one"}, "votes": 3})
    before = api(MAPS)["items"]

    start("ready with the cache", "--etcd-compaction-interval=5s", "--event-ttl=5s")
    soon(lambda: send(MAPS).status == 200 and send(ballots).status == 200)
    check("all is as before", api(MAPS)["items"], before)
    check("the custom object too", kubectl("get", "ballots", "one", "-o", "jsonpath={.votes}"), ["3"])
    api(NS + "/events", "POST", event("short"))
    race("second")
    check("an event expires", soon(lambda: send(NS + "/events/short").status == 404))
    check("the other stays", send(NS + "/events/long").status, 200)
    check("an old page is compacted", soon(lambda: send(after(pages[0])).status == 410))
    kubectl("delete", "crd", "ballots.case.test")
    check("the custom resource goes", soon(lambda: send(ballots).status == 404))
    # Only a progress notice can bring the cache of ConfigMaps up to the revision of a Secret.
    served = from_cache()
    fresh = [version(api(NS + "/secrets", "POST", {"metadata": {"name": f"s{n}"}})) <= version(api(MAPS)) for n in range(5)]
    check("lists are fresh", all(fresh))
    check("and come from the cache", from_cache() - served >= 5)


try:
    main()
except Exception as error:
    if server:
        print(Path("log").read_text(errors="replace")[-2000:], file=sys.stderr)
    print(f"FAIL  {error!r}")
    sys.exit(1)
finally:
    stop()
    work.cleanup()
    print(passed, "checks passed")
