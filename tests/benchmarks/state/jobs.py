"""Single measurements of a word count. Each has a new cluster, and fails unless every count is right."""

import collections
import contextlib
import json
import os
import pathlib
import random
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from clusters import Cluster, Quorate, wait_until

HERE = pathlib.Path(__file__).resolve().parent
WORDS_PER_LINE = 10
LOGGED = "quorate_storage_entry_bytes_total"
# While resharding: the shard counts in turn, the time for each, and the words per second.
SHARD_COUNTS, SHARD_SECONDS, STEADY_RATE = (1, 4, 2), 2.5, 500


@dataclass(frozen=True)
class Job:
    """A word count. `split` and `count` name components; with `python`, that interpreter is the worker."""

    words: int
    keys: int = 100
    split: str = "split"
    count: str = "count"
    python: str | None = None
    pipeline: int | None = None
    shards: int = 1
    window: int | None = None

    @property
    def is_rust(self) -> bool:
        return self.count.startswith("bench-")


@dataclass(frozen=True)
class Result:
    """Words per second, and bytes of Raft log per word."""

    rate: float
    logged: float = 0


def write_input(folder: pathlib.Path, job: Job) -> collections.Counter[str]:
    """Writes lines of random words, and returns their counts."""
    vocabulary = [f"w{number:06}" for number in range(job.keys)]
    words = random.Random(0).choices(vocabulary, k=job.words // WORDS_PER_LINE * WORDS_PER_LINE)
    lines = (" ".join(words[at : at + WORDS_PER_LINE]) + "\n" for at in range(0, len(words), WORDS_PER_LINE))
    (folder / "input").write_text("".join(lines))
    return collections.Counter(words)


def check(found: Mapping[str, int], expected: Mapping[str, int]) -> None:
    if wrong := [key for key in {*found, *expected} if found.get(key) != expected.get(key)]:
        raise RuntimeError(f"{len(wrong)} wrong counts; {wrong[0]} is {found.get(wrong[0])}, not {expected.get(wrong[0])}")


def saved_counts(cluster: Quorate) -> dict[str, int]:
    rows = cluster.run("kv", "list", "networks/words/state/count/")
    return {row["key"].rpartition("/")[2]: int(row["value"]) for row in rows}


def finished_lines(cluster: Quorate) -> int:
    url = f"http://{cluster.listening(0)[2]}/v1/store/range?selector=networks/words/position/lines&read.consistency=local"
    with urllib.request.urlopen(url, timeout=10) as response:
        return sum(int(record["value"].split()[0]) for record in json.load(response)["records"])


def components(job: Job) -> str:
    text = "[lines]\nsource.file = 'input'\n"
    for name in ("split", "count", "wait", "clock"):
        text += f"[{name}]\ncommand = {json.dumps([sys.executable, '-S', str(HERE / 'program.py'), name])}\n"
        text += "state = true\n" if name in ("count", "wait") else ""
        text += f"pipeline = {job.pipeline}\n" if job.pipeline else ""
    return text


@contextlib.contextmanager
def workers(cluster: Quorate, job: Job) -> Iterator[None]:
    """Runs a worker for each shard of a job."""
    (cluster.folder / "components.toml").write_text(components(job))
    environment = {**os.environ, "QUORATE_ENDPOINTS": ",".join(cluster.endpoints)}
    with contextlib.ExitStack() as stack:
        for number in range(job.shards):
            command = [cluster.binary, "worker", "run", "--name", f"w{number}", "--listen", "127.0.0.1:0"]
            command += ["--components", "components.toml"]
            if job.is_rust:
                command = [str(pathlib.Path(cluster.binary).with_name("word-count")), *cluster.endpoints]
            command = [job.python, str(HERE / "python_worker.py")] if job.python else command
            log = stack.enter_context(open(cluster.folder / f"worker{number}.log", "w"))
            worker = subprocess.Popen(command, cwd=cluster.folder, env=environment, stdout=log, stderr=log)
            stack.callback(worker.wait)
            stack.callback(worker.kill)
        try:
            wait_until("the workers are registered", lambda: len(cluster.run("worker", "list")) == job.shards, seconds=30)
            yield
        except RuntimeError as error:
            error.add_note((cluster.folder / "worker0.log").read_text()[-2000:])
            raise


def apply(cluster: Quorate, chain: Mapping[str, str], shards: int, window: int | None = None) -> None:
    """Applies a chain of processes, given with their components, in a partition each."""
    text = f"[policy]\npartitions = {len(chain)}\n"
    text += f"[connection]\nmessages_in_flight_max = {window}\n" if window else ""
    for process, component in chain.items():
        text += f"[[processes]]\nid = '{process}'\ncomponent = '{component}'\n"
        text += f"shards = {shards}\n" if process == "count" and shards > 1 else ""
    for sender, receiver in zip(chain, list(chain)[1:], strict=False):
        text += f"[[connections]]\nfrom = '{sender}'\nto = '{receiver}'\n"
    (cluster.folder / "words.toml").write_text(text)
    cluster.run("network", "apply", str(cluster.folder / "words.toml"))


def in_quorate(build: type[Quorate], job: Job) -> Result:
    """Timed from the network's creation until the source's stored offset is at the end of the input."""
    with build.fresh() as cluster, workers(cluster, job):
        expected = write_input(cluster.folder, job)
        logged = cluster.metrics(0)[LOGGED]
        apply(cluster, {"lines": "lines", "split": job.split, "count": job.count}, job.shards, job.window)
        began = time.monotonic()
        wait_until("the input is counted", lambda: finished_lines(cluster) * WORDS_PER_LINE == expected.total())
        seconds, logged = time.monotonic() - began, cluster.metrics(0)[LOGGED] - logged
        if job.count == "bench-count-in-memory":
            check(json.loads(cluster.run("network", "request", "words", "count", "counts")[0]["answer"]), expected)
        else:
            check(saved_counts(cluster), expected)
        return Result(expected.total() / seconds, logged / expected.total())


def in_bytewax(python: str, job: Job) -> Result:
    with tempfile.TemporaryDirectory(dir=Cluster.parent_folder) as folder:
        expected = write_input(pathlib.Path(folder), job)
        found = json.loads(subprocess.check_output([python, HERE / "bytewax_flow.py"], cwd=folder, timeout=300))
    check(found["counts"], expected)
    return Result(expected.total() / found["seconds"])


@contextlib.contextmanager
def steady_input(cluster: Quorate, seconds: float) -> Iterator[None]:
    """Sends words at a steady rate, each with the time at which it is due. Waits for all of them and checks the counts."""
    total = int(seconds * STEADY_RATE)
    feed = [sys.executable, str(HERE / "feed.py"), str(total), str(STEADY_RATE)]
    send = [cluster.binary, "--endpoints", ",".join(cluster.endpoints), "network", "send", "words", "split"]
    with (
        subprocess.Popen(feed, stdout=subprocess.PIPE) as feeder,
        subprocess.Popen(send, stdin=feeder.stdout, stdout=subprocess.DEVNULL) as sender,
    ):
        try:
            yield
            sender.wait(timeout=60)
        finally:
            feeder.kill()
            sender.kill()
    check(saved_counts(cluster), collections.Counter(f"w{number % 100:06}" for number in range(total)))


def resharding_pause_ms() -> float:
    """The longest delay of any word, from its sender to the process after the count, while the count is resharded."""
    job = Job(0, count="bench-count-and-forward", shards=max(SHARD_COUNTS))
    chain = {"split": "split", "count": job.count, "clock": "clock"}
    with Quorate.fresh() as cluster, workers(cluster, job):
        apply(cluster, chain, SHARD_COUNTS[0])
        with steady_input(cluster, SHARD_SECONDS * len(SHARD_COUNTS)):
            began = time.monotonic()
            for step, shards in enumerate(SHARD_COUNTS[1:], 1):
                time.sleep(max(0, began + step * SHARD_SECONDS - time.monotonic()))
                apply(cluster, chain, shards)
        rows = [map(float, line.split()) for line in (cluster.folder / "delays").read_text().splitlines()]
    # Words that were due earlier waited for the network to start.
    return 1000 * max(delay for due, delay in rows if due > began + SHARD_SECONDS * 0.9)
