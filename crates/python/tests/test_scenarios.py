"""The scenarios of tests/scenarios, with copies in Python and under the sidecar. All run concurrently on one cluster."""

import concurrent.futures
import json
import os
import pathlib
import subprocess
import sys
import time

import pytest
from programs import Programs
from test_worker import PATIENCE_S

from quorate.testing import binary, cluster

HERE = pathlib.Path(__file__).parent
SCENARIOS = json.loads((HERE.parents[2] / "tests/scenarios/lifecycle.json").read_text())
# Conditions that need no call to the cluster. The registry is read only while they hold.
OF_COPIES = {"ready", "loads", "saves", "stopped"}


class Run:
    """One scenario with one kind of copy, in a shard set of its own."""

    def __init__(self, host, number, folder, endpoints):
        self.host, self.scenario, self.name = host, SCENARIOS[number], f"{host}{number}"
        self.folder, self.endpoints = folder, ",".join(endpoints)
        self.programs, self.copies = Programs(folder, endpoints), {}

    def run(self):
        for step in self.scenario["steps"]:
            match step:
                case {"start": copy}:
                    self.start(copy, step)
                case {"stop": copy}:
                    self.copies[copy].process.terminate()
                case {"give_back": copy, "shard": number}:
                    with open(os.open(self.folder / f"{copy}.orders", os.O_WRONLY | os.O_NONBLOCK), "w") as orders:
                        print(number, file=orders)
                case {"expect": conditions}:
                    self.expect(conditions)
                case _:
                    pytest.fail(f"unknown step: {step}")

    def start(self, copy, step):
        count, seconds = self.scenario["count"], {}
        if self.scenario.get("warm_up"):
            seconds["warm_up"] = PATIENCE_S
        if "handoff_timeout_ms" in self.scenario:
            seconds["handoff_timeout"] = self.scenario["handoff_timeout_ms"] / 1000
        os.mkfifo(self.folder / f"{copy}.orders")
        plan = {"set": self.name, "count": count, "address": f"{copy}:1", "options": {"identity": copy, **seconds}}
        plan |= {"state": f"{copy}.json", "orders": f"{copy}.orders", **step}
        command = [sys.executable, HERE / "scenario_copy.py", self.host, json.dumps(plan)]
        if self.host == "sidecar":
            flags = [f"--{name.replace('_', '-')}={round(value * 1000)}ms" for name, value in seconds.items()]
            command = [binary(), "sidecar", self.name, f"--shards={count}", f"--name={copy}", *flags, "--", *command]
        self.copies[copy] = self.programs.start(*command)

    def expect(self, conditions):
        until = time.monotonic() + PATIENCE_S
        ordered = sorted(conditions.items(), key=lambda it: it[0] not in OF_COPIES)
        while unmet := next((it for it in ordered if not self.holds(*it)), None):
            has_failed = any(it.process.poll() for it in self.copies.values())
            if has_failed or time.monotonic() > until:
                states = {copy: self.state(copy) for copy in self.copies}
                logs = "\n".join(f"{copy}: {it.output[-3_000:]}" for copy, it in self.copies.items())
                pytest.fail(f"{unmet} of {conditions}\n{states}\n{self.partitions()}\n{logs}", pytrace=False)
            time.sleep(0.25)

    def holds(self, condition, wanted):
        match condition:
            case "ready" | "loads" | "saves":
                return all(self.state(copy).get(condition) == it for copy, it in wanted.items())
            case "stopped":
                return all(self.copies[copy].process.poll() == 0 and self.state(copy)["lost"] == 0 for copy in wanted)
            case "serving":
                return self.serve(wanted)
            case "served":
                counts = {copy: self.state(copy).get("serving", 0) for copy in self.copies}
                return sum(counts.values()) == wanted and self.serve(counts)
            case "failed":
                failed = [it for it in self.partitions() if it["status"] == "failed" and "planted" in it["error"]]
                return {it["id"] for it in failed} == {f"{self.name}/{number}" for number in wanted}
            case "alert":
                return any(it["check"] == wanted and it["subject"].split(".")[0] == self.name for it in self.rows("health"))
            case "hold":
                holds = self.rows("partition", "holds")
                return any(it["policy"] == wanted and it["partition"].startswith(f"{self.name}/") for it in holds)
            case "draining":
                return (f"{self.name}.{wanted}", "draining") in [
                    (it["name"], it["state"]) for it in self.rows("worker", "list")
                ]
        pytest.fail(f"unknown condition: {condition}")

    def serve(self, counts):
        """Whether the copies serve so many shards, by their own account and by the registry's."""
        if any(self.state(copy).get("serving") != count for copy, count in counts.items()):
            return False
        owners = [it["owner"] for it in self.partitions() if it["status"] == "serving"]
        return all(owners.count(f"{self.name}.{copy}") == count for copy, count in counts.items())

    def state(self, copy):
        file = self.folder / f"{copy}.json"
        return json.loads(file.read_text()) if file.exists() else {}

    def partitions(self):
        # The shard set may not exist yet, which `--network` would report as an error.
        return [it for it in self.rows("partition", "list") if it["network"] == self.name]

    def rows(self, *arguments):
        command = [binary(), "--endpoints", self.endpoints, "--output", "json", "--timeout", f"{PATIENCE_S}s", *arguments]
        done = subprocess.run(command, capture_output=True, text=True)
        # `health` exits with 1 while a critical alert is raised.
        assert done.returncode == 0 or (arguments == ("health",) and done.returncode == 1), done.stderr
        return [json.loads(line) for line in done.stdout.splitlines()]


@pytest.fixture(scope="module")
def outcomes(request, tmp_path_factory):
    """Starts the selected scenarios. Their copies are killed only after the last one, so that none sees a mass loss."""
    selected = [it.callspec.params for it in request.session.items if it.module is request.module]
    with cluster(1) as own, concurrent.futures.ThreadPoolExecutor(len(selected)) as threads:
        runs = [Run(it["host"], it["number"], tmp_path_factory.mktemp(it["host"]), own.endpoints) for it in selected]
        try:
            yield {run.name: threads.submit(run.run) for run in runs}
        finally:
            for run in runs:
                run.programs.end()


@pytest.mark.parametrize("number", range(len(SCENARIOS)), ids=[it["name"] for it in SCENARIOS])
@pytest.mark.parametrize("host", ["python", "sidecar"])
def test_scenario(outcomes, host, number):
    outcomes[f"{host}{number}"].result()
