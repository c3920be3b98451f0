"""Loads and measurements of a running cluster, shared by the benchmarks."""

import contextlib
import os
import pathlib
import subprocess
from collections.abc import Iterator

from clusters import Cluster, Quorate, wait_until

THREE = range(3)
# Names of key sets, of equal length: keys have 30 bytes.
ALL, FEW = "all-of-the-keys0", "few-of-the-keys0"
WRITTEN = "quorate_storage_checkpoint_written_bytes_total"


def puts(key_set: str, keys: int, clients: int = 256) -> list[str]:
    return ["put", "--clients", str(clients), "--warmup", str(clients * 4), "--keep", "--key-set", key_set, "--keys", str(keys)]


def write(cluster: Cluster, key_set: str, keys: int, writes: int) -> float:
    """Writes the keys in a scattered order, and returns the puts per second."""
    # A full etcd refuses a write now and then. Quorate's client retries automatically.
    retries = [] if isinstance(cluster, Quorate) else ["--retry-ms", "10000"]
    return cluster.load(puts(key_set, keys) + retries, writes)["ops_per_second"]


@contextlib.contextmanager
def background(command: list[str]) -> Iterator[subprocess.Popen[str]]:
    """Runs a command until the `with` ends."""
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def process_memory_bytes(pid: int, field: str = "VmRSS") -> int:
    return int(pathlib.Path(f"/proc/{pid}/status").read_text().partition(f"{field}:")[2].split()[0]) * 1024


def memory_mb(cluster: Cluster, field: str = "VmRSS") -> list[float]:
    return [process_memory_bytes(process.pid, field) / 1e6 for process in cluster.processes[:3]]


def reset_peak_memory(cluster: Cluster) -> None:
    """Sets VmHWM to the current resident size (proc(5))."""
    for process in cluster.processes[:3]:
        pathlib.Path(f"/proc/{process.pid}/clear_refs").write_text("5")


def disk_mb(cluster: Cluster) -> list[float]:
    """Allocated bytes of each of the three members. Files may vanish meanwhile."""
    sizes = []
    for data in sorted(cluster.folder.glob("*-data*"))[:3]:
        blocks = 0
        for folder, _, names in os.walk(data):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    blocks += os.lstat(os.path.join(folder, name)).st_blocks
        sizes.append(blocks * 512 / 1e6)
    return sizes


def total(cluster: Quorate, metric: str) -> float:
    return sum(cluster.metrics(number)[metric] for number in THREE)


def process_cpu_seconds(pid: int) -> float:
    stat = pathlib.Path(f"/proc/{pid}/stat").read_text().split()
    return (int(stat[13]) + int(stat[14])) / os.sysconf("SC_CLK_TCK")


def cpu_seconds(cluster: Cluster) -> float:
    return sum(process_cpu_seconds(process.pid) for process in cluster.processes[:3])


def settle(cluster: Cluster, seconds: float = 1.2) -> None:
    """Waits until CPU use has been low and disk use constant for `seconds`. Members check once a second for a checkpoint."""
    samples: list[tuple[float, list[float]]] = []
    pause = 0.3
    steps = round(seconds / pause)

    def is_idle() -> bool:
        samples.append((cpu_seconds(cluster), disk_mb(cluster)))
        if len(samples) <= steps:
            return False
        (cpu_before, disk_before), (cpu, disk) = samples[-1 - steps], samples[-1]
        return cpu - cpu_before < 0.15 * seconds and all(abs(a - b) < 1 for a, b in zip(disk_before, disk, strict=True))

    wait_until("the members are idle", is_idle, seconds=120 + seconds, pause=pause)


def restart_seconds(cluster: Cluster, number: int) -> float:
    """Kills a member, as a follower, and returns the time from its start until it has caught up."""
    settle(cluster)
    if cluster.leader() == number:
        cluster.transfer(number)
    cluster.processes[number].kill()
    cluster.processes[number].wait()
    return cluster.catch_up(number)


def check_state(cluster: Quorate, number: int) -> None:
    """Fails unless a member reaches the same state hash as the others."""
    addresses = sorted({*cluster.addresses, cluster.listening(number)[0]})

    def agree() -> bool:
        hashes = [status["state_hash"] for status in cluster.statuses(addresses)]
        return all(hashes) and hashes == hashes[:1] * len(addresses)

    wait_until("all members have the same state hash", agree, seconds=30)


def join_seconds(cluster: Quorate, check: bool = False) -> float:
    """Adds a member, and returns the time from its start until it has caught up. `check` needs an idle cluster."""
    with cluster.further_member() as number:
        seconds = cluster.catch_up(number)
        if check:
            check_state(cluster, number)
        return seconds
