#!/usr/bin/env python3
"""Applies the manifests to a private kube-apiserver on loopback: api_test.py BINARY

The controller manager creates the pods, because some rules apply only to pods and not to their templates. There is no
node, so they stay pending unless the test reports their status, as a kubelet would.
"""

import json
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from guide import NAMESPACE, PATIENCE_S, enter, print_logs, run, skip, steps, succeeds, wait

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl")
STRICT = ("--validate=strict", "--warnings-as-errors")


def reserve_port(cleanup: ExitStack) -> int:
    """A port that stays bound without listening: a server can bind it by number, but port 0 never yields it."""
    holder = cleanup.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return holder.getsockname()[1]


def spawn(cleanup: ExitStack, line: str) -> "subprocess.Popen[bytes]":
    command = line.split()
    with Path(f"{Path(command[0]).name}.log").open("wb") as log:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    cleanup.callback(process.wait)
    cleanup.callback(process.kill)
    return process


def start_control_plane(cleanup: ExitStack) -> None:
    etcd, peer = (f"http://127.0.0.1:{reserve_port(cleanup)}" for _ in range(2))
    port, token = reserve_port(cleanup), secrets.token_hex()
    Path("tokens.csv").write_text(f"{token},test,test,system:masters\n")
    run(*["quorate", "certificate", "init", "--dir", "api"])
    run(*["quorate", "certificate", "member", "server", "--dir", "api", "--address", "127.0.0.1"])
    run(*f"kubectl config set-cluster test --server=https://127.0.0.1:{port} --certificate-authority=api/ca.pem".split())
    run(*f"kubectl config set-credentials test --token={token}".split())
    run(*["kubectl", "config", "set-context", "test", "--cluster=test", "--user=test"])
    run(*["kubectl", "config", "use-context", "test"])
    spawn(
        cleanup,
        f"""etcd --data-dir=etcd --unsafe-no-fsync --listen-client-urls={etcd} --advertise-client-urls={etcd}
        --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}""",
    )
    spawn(
        cleanup,
        f"""kube-apiserver --etcd-servers={etcd} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={port}
        --endpoint-reconciler-type=none --service-cluster-ip-range=192.0.2.0/24
        --tls-cert-file=api/server.pem --tls-private-key-file=api/server.key
        --anonymous-auth=false --token-auth-file=tokens.csv --service-account-issuer=test
        --service-account-key-file=api/server.pem --service-account-signing-key-file=api/server.key""",
    )
    wait("the API server is ready", lambda: succeeds("kubectl", "get", "--raw=/readyz"))
    spawn(
        cleanup,
        """kube-controller-manager --kubeconfig=kubeconfig --secure-port=0 --leader-elect=false
        --controllers=statefulset,serviceaccount,disruption""",
    )


def items(kind: str, *options: str) -> dict[str, Any]:
    found = json.loads(run("kubectl", "-n", NAMESPACE, "get", kind, "--output=json", *options))["items"]
    return {it["metadata"]["name"]: it for it in found}


def follow_guide() -> None:
    for step in steps():
        if step[:2] == ["quorate", "certificate"] or "secret" in step:
            run(*step)
        elif "namespace" in step:
            run(*step)
            levels = (f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn"))
            run("kubectl", "label", "namespace", NAMESPACE, *levels)
        elif step[0] == "kubectl" and "apply" in step:
            run(*step, *STRICT)


def check_objects() -> None:
    sets = items("statefulsets")
    assert set(sets) == {"quorate", "quorate-worker"}, list(sets)
    pods = {name: {f"{name}-{n}" for n in range(it["spec"]["replicas"])} for name, it in sets.items()}
    wait("all pods are created while none is ready", lambda: set(items("pods")) == set().union(*pods.values()))
    replicas = {name: len(names) for name, names in pods.items()}
    wait(
        "each budget covers its pods",
        lambda: {name: it["status"]["expectedPods"] for name, it in items("poddisruptionbudgets").items()} == replicas,
    )
    for name, service in items("services").items():
        selector = ",".join(f"{key}={value}" for key, value in service["spec"]["selector"].items())
        assert set(items("pods", f"--selector={selector}")) == pods[name.removesuffix("-client")], name


def check_only_monitoring_reaches_worker_metrics() -> None:
    policy = items("networkpolicies")["quorate-worker"]["spec"]
    pod = items("pods")["quorate-worker-0"]
    assert policy["podSelector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
    is_restricted = {port["port"]: "from" in rule for rule in policy["ingress"] for port in rule["ports"]}
    assert is_restricted == {"messages": False, "metrics": True}
    assert set(is_restricted) == {it["name"] for it in pod["spec"]["containers"][0]["ports"]}


def coordinators() -> dict[str, Any]:
    return items("pods", "--selector=app.kubernetes.io/name=quorate")


def uids() -> dict[str, str]:
    return {name: it["metadata"]["uid"] for name, it in coordinators().items()}


def report(pod: str, *, is_ready: bool) -> None:
    condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": "2020-01-01T00:00:00Z"}
    status = json.dumps({"status": {"phase": "Running", "conditions": [condition]}})
    run("kubectl", "-n", NAMESPACE, "patch", "pod", pod, "--subresource=status", "--patch", status)


def check_roll_out_keeps_the_quorum(cleanup: ExitStack) -> None:
    """A change arrives while quorate-0 is down. No ready pod may go while another is not ready."""
    old = uids()
    for name in old:
        report(name, is_ready=name != "quorate-0")
    restart, roll_out = steps("Change the coordinators")
    run(*restart)
    script = spawn(cleanup, " ".join(roll_out))
    log = Path("roll-out.log")

    for turn, name in enumerate(sorted(old), start=1):
        wait(f"{name} is replaced", lambda name=name: uids().get(name, old[name]) != old[name])
        wait("it waits for the new pod", lambda name=name: "waiting" in log.read_text().partition(f"replacing {name}")[2])
        assert len(old.items() & uids().items()) == len(old) - turn, uids()
        report(name, is_ready=True)
    assert script.wait(PATIENCE_S) == 0


def check_only_a_trial_shares_a_node() -> None:
    for pod in coordinators().values():
        [term] = pod["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        assert term["labelSelector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
    for step in steps("A trial on one node"):
        run(*step)
    wait("the pods have no affinity", lambda: ["affinity" in it["spec"] for it in coordinators().values()] == [False] * 3)


def check_mistakes_are_refused() -> None:
    manifest = Path("config/kubernetes/coordinators.yaml").read_text()
    for right, wrong in [("readinessProbe:", "readynessProbe:"), ("runAsNonRoot: true", "runAsNonRoot: false")]:
        Path("wrong.yaml").write_text(manifest.replace(right, wrong))
        assert not succeeds("kubectl", "-n", NAMESPACE, "apply", "--dry-run=server", "-f", "wrong.yaml", *STRICT), wrong


def main() -> int:
    if missing := [it for it in PROGRAMS if not shutil.which(it)]:
        return skip("dependency", "Kubernetes API", f"{', '.join(missing)} not found in PATH (see .ci/install-tools)")
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        enter(directory, sys.argv[1])
        try:
            start_control_plane(cleanup)
            follow_guide()
            check_objects()
            check_only_monitoring_reaches_worker_metrics()
            check_roll_out_keeps_the_quorum(cleanup)
            check_only_a_trial_shares_a_node()
            check_mistakes_are_refused()
            run("kubectl", "-n", NAMESPACE, "apply", "-f", "config/kubernetes/recovery.yaml", *STRICT)
        except Exception:
            print_logs(directory)
            raise
    print("ok: kube-apiserver accepts the manifests and their pods, and a roll-out keeps the quorum")
    return 0


if __name__ == "__main__":
    sys.exit(main())
