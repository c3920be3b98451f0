"""What both tests share: the commands of the Kubernetes section in docs/operations/deployment.md, and ways to run and wait."""

import os
import re
import shlex
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NAMESPACE = "quorate"
PATIENCE_S = 120


def steps(heading: str = "Kubernetes") -> list[list[str]]:
    """The words of each command in a section's `sh` blocks."""
    section = (ROOT / "docs/operations/deployment.md").read_text().split(f"# {heading}\n")[1].split("\n##")[0]
    script = "".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL)).replace("\\\n", "")
    return [shlex.split(line) for line in script.splitlines()]


def enter(directory: Path, binary: str) -> None:
    """Prepares a directory and an environment for the steps, without the user's profile, kubeconfig or proxy."""
    (directory / "bin").mkdir()
    (directory / "bin/quorate").symlink_to(Path(binary).resolve())
    (directory / "config").symlink_to(ROOT / "config")
    os.chdir(directory)
    kept = {name: os.environ[name] for name in ("CI", "QUORATE_SKIPS") if name in os.environ}
    path = f"{directory}/bin:{os.environ['PATH']}:/usr/sbin:/sbin"
    os.environ.clear()
    os.environ.update(kept, PATH=path, HOME=str(directory), KUBECONFIG=str(directory / "kubeconfig"))


def run(*command: str | Path, stdin: str = "") -> str:
    """Returns the output of a command that must succeed."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_S)
    assert done.returncode == 0, f"{shlex.join(map(str, command))}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def succeeds(*command: str) -> bool:
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=PATIENCE_S).returncode == 0


def wait(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < deadline, f"not within {PATIENCE_S} s: {what}"
        time.sleep(0.25)


def skip(kind: str, test: str, reason: str) -> int:
    """Reports a skip, and returns the exit code that it calls for."""
    return subprocess.run([ROOT / "tests/skip", kind, test, reason]).returncode


def print_logs(directory: Path) -> None:
    for log in sorted(directory.glob("*.log")):
        print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-25:], sep="\n")
