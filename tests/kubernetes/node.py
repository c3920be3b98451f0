"""A stand-in for one Kubernetes node, which runs the pods of the manifests as processes.

Each pod has its own network namespace, IP address and root directory, so arguments, variables, mounts and probes are
used unchanged. DNS is a hosts file that follows the Services. Must run in private mount, network and PID namespaces,
whose end removes everything.
"""

import http.client
import itertools
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
from pathlib import Path
from typing import Any

import yaml
from guide import NAMESPACE, ROOT, run
from stacks import Stack

IMAGE = (ROOT / "config/container/Containerfile").read_text()
ENTRYPOINT = json.loads(re.findall(r"^ENTRYPOINT (.*)", IMAGE, re.MULTILINE)[0])
IMAGE_VARIABLES = dict(re.findall(r"(QUORATE_\w+)=(\S+)", IMAGE))


class Node:
    """`has_users`: whether user ids other than root's exist here."""

    def __init__(self, directory: Path, has_users: bool, stack: Stack) -> None:
        self.stack = stack
        self.directory, self.has_users = directory, has_users
        self.serial = itertools.count(2)
        self.objects: dict[tuple[str, str], Any] = {}
        self.pods: dict[str, Pod] = {}
        self.hosts = directory / "hosts"
        self.hosts.touch()
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        run("ip", "-batch", "-", stdin=f"link add pods type bridge\n{stack.assign(1, 'pods')}link set pods up\n")

    def apply(self, file: str) -> None:
        for it in yaml.safe_load_all(Path(file).read_text()):
            name = it["metadata"]["name"]
            self.objects[it["kind"], name] = it
            if it["kind"] == "ConfigMap":
                self.publish(name, it["data"])

    def publish(self, name: str, files: dict[str, str]) -> None:
        """Creates or updates a ConfigMap or Secret as the kubelet does: by swapping the symbolic link `..data`."""
        volume = self.directory / "volumes" / name
        version = volume / f"..{next(self.serial)}"
        version.mkdir(parents=True)
        for key, text in files.items():
            (version / key).write_text(text)
            if not (volume / key).is_symlink():
                (volume / key).symlink_to(f"..data/{key}")
        (volume / "..new").symlink_to(version.name)
        (volume / "..new").replace(volume / "..data")

    def start(self, name: str) -> "Pod":
        """Starts a single pod, or one of a StatefulSet such as `quorate-0`, with a new IP address."""
        if single := self.objects.get(("Pod", name)):
            self.pods[name] = Pod(self, name, {"serviceName": None, "template": single})
        else:
            self.pods[name] = Pod(self, name, self.objects["StatefulSet", name.rsplit("-", 1)[0]]["spec"])
        self.update_dns()
        return self.pods[name]

    def are_ready(self, *names: str) -> bool:
        """Probes all pods, and says whether these are ready."""
        for pod in self.pods.values():
            assert pod.process.poll() is None, f"{pod.name} exited with {pod.process.returncode}"
            pod.is_ready = pod.passes("readinessProbe")
        self.update_dns()
        return all(self.pods[name].is_ready for name in names)

    def update_dns(self) -> None:
        lines = []
        for ((kind, name), service), pod in itertools.product(self.objects.items(), self.pods.values()):
            if kind != "Service" or not service["spec"]["selector"].items() <= pod.labels.items():
                continue
            if pod.is_ready or service["spec"].get("publishNotReadyAddresses"):
                has_own_name = service["spec"].get("clusterIP") == "None" and pod.service == name
                host = f"{pod.name + '.' if has_own_name else ''}{name}.{NAMESPACE}.svc"
                lines.extend(f"{address} {host}\n" for address in pod.addresses)
        # In place, because the pods have mounted it, and padded, so that it is never empty.
        with self.hosts.open("r+") as hosts:
            hosts.write("".join(lines).ljust(2048))


class Pod:
    def __init__(self, node: Node, name: str, stateful_set: Any) -> None:
        self.node, self.name, self.service, self.is_ready = node, name, stateful_set["serviceName"], False
        self.labels, self.spec = stateful_set["template"]["metadata"]["labels"], stateful_set["template"]["spec"]
        [self.container] = self.spec["containers"]
        number = next(node.serial)
        self.id = f"pod{number}"
        self.addresses = node.stack.addresses(number)
        self.ip = self.addresses[0]
        self.root, self.log = node.directory / self.id, node.directory / f"{name}.log"
        self.variables = IMAGE_VARIABLES | {"PATH": "/image:/usr/bin:/bin"}
        fields = {"metadata.name": name, "metadata.namespace": NAMESPACE}
        for it in self.container["env"]:
            if "value" in it:
                value = self.expand(it["value"])
            elif shared := it["valueFrom"].get("configMapKeyRef"):
                value = node.objects["ConfigMap", shared["name"]]["data"][shared["key"]]
            else:
                value = fields[it["valueFrom"]["fieldRef"]["fieldPath"]]
            self.variables[it["name"]] = value
        self.connect(number)
        self.mount_image()
        self.mount_volumes()
        command = self.inside(*self.container.get("command", ENTRYPOINT), *map(self.expand, self.container["args"]))
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def expand(self, text: str) -> str:
        return re.sub(r"\$\((\w+)\)", lambda it: self.variables[it[1]], text)

    def connect(self, number: int) -> None:
        outside = f"netns add {self.id}\nlink add {self.id} type veth peer name eth0 netns {self.id}\n"
        run("ip", "-batch", "-", stdin=f"{outside}link set {self.id} master pods up\n")
        stack = self.node.stack
        run(*self.on_network("ip", "-batch", "-"), stdin=f"{stack.assign(number, 'eth0')}link set eth0 up\nlink set lo up\n")
        if stack.switch:
            run(*self.on_network("tee", f"/proc/sys/net/ipv6/{stack.switch}"), stdin="1")

    def bind(self, source: Path, path: str) -> None:
        target = self.root / path.lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        target.mkdir() if source.is_dir() else target.touch()
        run("mount", "--rbind", source, target)

    def mount_image(self) -> None:
        for path in ("/usr", "/bin", "/lib", "/lib64", "/dev", "/proc"):
            if Path(path).exists():
                self.bind(Path(path), path)
        self.bind(Path(str(shutil.which("quorate"))).resolve(), "/image/quorate")
        self.bind(self.node.hosts, "/etc/hosts")
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")

    def mount_volumes(self) -> None:
        volumes = {it["name"]: it for it in self.spec["volumes"]}
        for mount in self.container["volumeMounts"]:
            volume = volumes.get(mount["name"], {})
            shared = volume.get("configMap") or volume.get("secret")
            if shared:
                source = self.node.directory / "volumes" / (shared.get("name") or shared["secretName"])
                modes = {file: shared.get("defaultMode", 0o644) for file in source.glob("..data/*")}
            else:
                claim = volume.get("persistentVolumeClaim", {}).get("claimName", f"{mount['name']}-{self.name}")
                source = self.node.directory / "volumes" / claim
                source.mkdir(exist_ok=True)
                modes = {source: 0o2775}
            for path, mode in modes.items():
                path.chmod(mode)
                os.chown(path, 0, self.spec["securityContext"].get("fsGroup", 0) if self.node.has_users else 0)
            self.bind(source, mount["mountPath"])

    def on_network(self, *command: str) -> list[str]:
        """A command of this machine that reaches the pod at 127.0.0.1, as through `kubectl port-forward`."""
        return ["nsenter", f"--net=/run/netns/{self.id}", *command]

    def inside(self, *command: str) -> list[str]:
        """A command in the container, as through `kubectl exec`."""
        context = self.spec["securityContext"]
        user = [f"--userspec={context['runAsUser']}:{context['runAsGroup']}", f"--groups={context.get('fsGroup', '')}"]
        variables = (f"{name}={value}" for name, value in self.variables.items())
        chroot = ["chroot", *(user if self.node.has_users else []), str(self.root)]
        return self.on_network(*chroot, "/usr/bin/env", "-i", *variables, *command)

    def port(self, name: str) -> int:
        return next(it["containerPort"] for it in self.container["ports"] if it["name"] == name)

    def passes(self, name: str) -> bool:
        probe = self.container[name]
        request, timeout = probe["httpGet"], probe["timeoutSeconds"]
        address = (self.ip, self.port(request["port"]))
        if request.get("scheme") == "HTTPS":
            # The kubelet neither verifies nor presents a certificate.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(*address, timeout=timeout, context=context)
        else:
            connection = http.client.HTTPConnection(*address, timeout=timeout)
        try:
            connection.request("GET", request["path"])
            return 200 <= connection.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    def delete(self, how: signal.Signals = signal.SIGTERM) -> None:
        """Ends the pod. Its IP address stops responding."""
        self.process.send_signal(how)
        code = self.process.wait(self.spec["terminationGracePeriodSeconds"])
        assert how == signal.SIGKILL or code == 0, f"{self.name} exited with {code}"
        run("ip", "link", "delete", self.id)
        del self.node.pods[self.name]
        self.node.update_dns()
