"""What tests share: one cluster, and a client of each kind."""

import asyncio
import pathlib
import re
import subprocess
import time

import pytest
from programs import Programs

import quorate

SKIP = pathlib.Path(__file__).parents[3] / "tests/skip"


def record_skip(report):
    """Passes a skip to tests/skip. It is a missing dependency unless its reason begins with `platform: ` or `data: `."""
    if report.skipped and not hasattr(report, "wasxfail"):
        kind, reason = re.fullmatch(r"(?s)(?:Skipped: )?(?:(platform|data): )?(.*)", report.longrepr[2]).groups()
        result = subprocess.run([SKIP, kind or "dependency", report.nodeid, reason], capture_output=True, text=True)
        if result.returncode:
            report.outcome, report.longrepr = "failed", result.stderr
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return record_skip((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    return record_skip((yield))


@pytest.fixture(scope="session", autouse=True)
def run_dir(tmp_path_factory):
    """Keeps the lock files of killed programs out of the user's directory."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORATE_RUN_DIR", str(tmp_path_factory.mktemp("run")))
        yield


def is_deleted(client, key):
    try:
        client.delete(key)
    except quorate.Rejected:
        return False
    return True


@pytest.fixture
def client(quorate_cluster):
    """For code without an event loop, on an empty store."""
    with quorate_cluster.client() as client:
        client.delete_prefix("")
        # That spares the keys of networks that earlier tests have left. The lock of a killed program ends with its session.
        deadline = time.monotonic() + 30
        for record in client.entries():
            while not is_deleted(client, record.key):
                assert time.monotonic() < deadline, f"{record.key} is still held"
                time.sleep(0.1)
        yield client


@pytest.fixture
def programs(quorate_cluster, client, tmp_path):
    """Starts programs, which end with the test."""
    programs = Programs(tmp_path, quorate_cluster.endpoints)
    yield programs
    programs.end()


@pytest.fixture
def run(quorate_cluster, client):
    """Runs a coroutine function with a client for event loops."""

    async def with_client(work, within):
        async with quorate.Client(quorate_cluster.endpoints, timeout=20.0) as client:
            return await asyncio.wait_for(work(client), within)

    return lambda work, within=180: asyncio.run(with_client(work, within))
