#!/usr/bin/env python3
"""Runs the pods of the manifests as processes, through the guide and through failures: pods_test.py BINARY"""

import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from guide import NAMESPACE, PATIENCE_S, enter, print_logs, run, skip, steps, succeeds, wait
from node import Node
from stacks import SOCKET_CALL, STACKS, refuse_ipv6_sockets

COORDINATORS = ("quorate-0", "quorate-1", "quorate-2")
WORKERS = ("quorate-worker-0", "quorate-worker-1")
TEST = "Kubernetes pods"


def admin(node: Node, line: str) -> list[Any]:
    command = node.pods["quorate-0"].on_network("quorate", "--output=json", "--timeout=60s", *line.split())
    return [json.loads(row) for row in run(*command).splitlines()]


def create_secret(node: Node, step: list[str]) -> None:
    files = (word.split("=")[1:] for word in step if word.startswith("--from-file="))
    node.publish(step[step.index("generic") + 1], {key: Path(file).read_text() for key, file in files})


def roll_out(node: Node, names: tuple[str, ...], is_recovered: bool = False) -> None:
    if names == COORDINATORS and not is_recovered:
        # The others may wait for a node or a volume. The first must not be restarted meanwhile, nor get clients.
        first = node.start(names[0])
        wait("a lone coordinator is alive", lambda: first.passes("startupProbe") and first.passes("livenessProbe"))
        assert not first.passes("readinessProbe")
    for name in set(names) - set(node.pods):
        node.start(name)
    wait(f"{names} are ready", lambda: node.are_ready(*names))
    wait(f"{names} are alive", lambda: all(node.pods[name].passes("livenessProbe") for name in names))


def follow_guide(node: Node) -> None:
    for step in steps():
        match step:
            case ["quorate", "certificate", *_]:
                run(*step)
            case ["quorate", *_]:
                run(*node.pods["quorate-0"].on_network(*step, "--timeout=60s"))
            case ["export", assignment]:
                os.environ.update([assignment.split("=")])
            case ["kubectl", "-n", _, "create", "secret", *_]:
                create_secret(node, step)
            case ["kubectl", "-n", _, "apply", "-f", file]:
                node.apply(file)
            case ["config/kubernetes/roll-out", _]:
                roll_out(node, COORDINATORS)
            case ["kubectl", "-n", _, "rollout", "status", "statefulset/quorate-worker"]:
                roll_out(node, WORKERS)
            case _:
                assert "namespace" in step or "port-forward" in step, f"unknown step: {step}"


def run_job(node: Node, word: str) -> None:
    """Sends through each worker, so that at least one sender crosses pods, and expects every line in a log."""
    for name in WORKERS:
        lines = [f"{word} {name} {number}" for number in range(20)]
        # Through the Service for clients.
        node.are_ready()
        send = f"quorate network send sample upper --timeout=60s --endpoints=quorate-client.{NAMESPACE}.svc:7101"
        run(*node.pods[name].inside(*send.split()), stdin="\n".join(lines))
        logged = {line for worker in WORKERS for line in node.pods[worker].log.read_text().splitlines()}
        assert {line.upper() for line in lines} <= logged


def replace(node: Node, name: str) -> None:
    node.pods[name].delete()
    node.start(name)
    wait(f"{name} is ready again", lambda: node.are_ready(name))


def voters(node: Node) -> set[int]:
    return {it["member_id"] for it in admin(node, "member list") if it["state"] == "voter"}


def restart_all_in_turn(node: Node) -> None:
    for name in reversed(COORDINATORS + WORKERS):
        replace(node, name)
    assert voters(node) == {1, 2, 3}


def crash_all_coordinators(node: Node) -> None:
    for name in COORDINATORS:
        node.pods[name].delete(signal.SIGKILL)
    roll_out(node, COORDINATORS)
    assert voters(node) == {1, 2, 3}


def lose_a_volume(node: Node) -> None:
    node.pods["quorate-2"].delete()
    (node.directory / "volumes/data-quorate-2").rename(node.directory / "lost")
    node.start("quorate-2")
    wait("a new member replaces the lost one", lambda: node.are_ready(*COORDINATORS) and voters(node) == {1, 2, 4})


def add_a_replica(node: Node) -> None:
    node.start("quorate-3")
    wait("it is ready", lambda: node.are_ready("quorate-3"))
    assert len(admin(node, "member list")) == len(voters(node)) + 1


def renew_certificates(node: Node) -> None:
    run("quorate", "certificate", "renew")
    for step in steps():
        if "secret" in step:
            create_secret(node, step)
    renewed = ssl.PEM_cert_to_DER_cert(Path("certificates/coordinator.pem").read_text())
    for name in COORDINATORS:
        address = (node.pods[name].ip, node.pods[name].port("https"))
        wait(f"{name} reloads", lambda at=address: ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate(at)) == renewed)


def follow_recovery(node: Node, heading: str) -> None:
    for step in steps(heading):
        match step[3:] if step[0] == "kubectl" else step:
            case ["quorate", *_]:
                run(*step)
            case ["scale", _, "--replicas=0"]:
                for name in [name for name, pod in node.pods.items() if pod.service == "quorate"]:
                    node.pods[name].delete()
            case ["scale", _, "--replicas=3"]:
                roll_out(node, COORDINATORS, is_recovered=True)
            case ["delete", "pvc", "--ignore-not-found", *claims]:
                for claim in claims:
                    shutil.rmtree(node.directory / "volumes" / claim)
            case ["apply", "-f", file]:
                node.apply(file)
                node.start("quorate-recovery")
            case ["exec", _, name, "--", *command, "<", file]:
                with Path(file).open("rb") as backup:
                    subprocess.run(node.pods[name].inside(*command), stdin=backup, timeout=PATIENCE_S, check=True)
            case ["exec", _, name, "--", *command]:
                run(*node.pods[name].inside(*command), stdin="yes\n")
            case ["delete", "pod", name]:
                node.pods[name].delete(signal.SIGKILL)
            case _:
                assert "wait" in step, f"unknown step: {step}"
    wait("three members vote", lambda: len(voters(node)) == 3)
    wait("the workers register again", lambda: [it["state"] for it in admin(node, "worker list")] == ["active"] * 2)


def recover_a_survivor(node: Node) -> None:
    follow_recovery(node, "Recover from quorum loss")


def restore_a_backup(node: Node) -> None:
    admin(node, "snapshot save backup.quorate")
    follow_recovery(node, "Restore from a backup")


def connect_to_every_address(node: Node) -> None:
    for pod in node.pods.values():
        for address in pod.addresses:
            for port in pod.container["ports"]:
                socket.create_connection((address, port["containerPort"]), PATIENCE_S).close()


def test(binary: str, directory: Path, has_users: bool, stack: str) -> None:
    os.umask(0o022)
    # Hides the pods' mounts from whoever removes the directory.
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", directory)
    enter(directory, binary)
    if not STACKS[stack].has_ipv6_sockets:
        refuse_ipv6_sockets()
    node = Node(directory, has_users, STACKS[stack])
    try:
        follow_guide(node)
        admin(node, "kv put kept yes")
        run_job(node, "first")
        connect_to_every_address(node)
        print(f"ok: the job runs on {stack}", flush=True)
        if stack != "IPv4":
            return

        routine = (restart_all_in_turn, crash_all_coordinators, lose_a_volume, add_a_replica, renew_certificates)
        for event in (*routine, recover_a_survivor, restore_a_backup):
            event(node)
            assert admin(node, "kv get kept")[0]["value"] == "yes"
            run_job(node, event.__name__)
            print(f"ok: the job runs after {event.__name__}", flush=True)
    except Exception:
        print_logs(directory)
        raise


def main() -> int:
    if len(sys.argv) > 2:
        test(sys.argv[1], Path(sys.argv[2]), has_users=sys.argv[3] == "True", stack=sys.argv[4])
        return 0
    if missing := [it for it in ("unshare", "nsenter", "ip", "mount", "chroot") if not shutil.which(it)]:
        return skip("dependency", TEST, f"{', '.join(missing)} not found in PATH (see .ci/install-tools)")
    is_root = os.geteuid() == 0
    unshare = [
        "unshare",
        *([] if is_root else ["--map-root-user"]),
        "--net",
        "--mount",
        "--pid",
        "--kill-child",
        "--mount-proc",
    ]
    if not succeeds(*unshare, "ip", "link", "add", "pods", "type", "bridge"):
        return skip("platform", TEST, "needs network, mount and PID namespaces")
    if not is_root:
        skip("platform", TEST, "runAsUser and file modes are checked only by root")
    stacks = list(STACKS)
    if not (Path("/proc/sys/net/ipv6").exists() and SOCKET_CALL):
        skip("platform", TEST, "other stacks than IPv4 need a kernel with IPv6, on x86-64 or AArch64")
        stacks = ["IPv4"]
    for stack in stacks:
        with tempfile.TemporaryDirectory() as directory:
            command = [*unshare, sys.executable, __file__, sys.argv[1], directory, str(is_root), stack]
            if code := subprocess.run(command).returncode:
                return code
    return 0


if __name__ == "__main__":
    sys.exit(main())
