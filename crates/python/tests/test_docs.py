"""Examples in docstrings give what they say. Those for event loops may await."""

import ast
import asyncio
import contextlib
import doctest
import importlib
import inspect
import io
import os
import pathlib
import re
import subprocess
import sys
import tomllib

import pytest

import quorate
import quorate.sync
from quorate.testing import binary

# Generous: waited for only when something is wrong.
PATIENCE_S = 180
# tests/last-manual sets the variable, to run the examples of the last release.
MANUAL = pathlib.Path(os.environ.get("QUORATE_MANUAL", pathlib.Path(__file__).parents[3]))
# The manual of the last release has the examples of dataflow in its guide to Python.
PAGES = [page for name in ("guides/keys", "guides/python", "dataflow/python") if (page := MANUAL / f"docs/{name}.md").exists()]
MODULES = ["builtin_components", "client", "components", "grants", "network", "sessions", "sharding", "singletons"]
MODULES += ["sync.client", "sync.sessions", "sync.sharding", "sync.singletons"]


def examples():
    for name in MODULES:
        module = importlib.import_module(f"quorate.{name}")
        for found in doctest.DocTestFinder().find(module, module.__name__):
            if found.examples:
                yield pytest.param(found, id=found.name)


async def run(example, names):
    """What an example prints."""
    code = compile(example.source, "example", "single", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    printed = io.StringIO()
    with contextlib.redirect_stdout(printed):
        value = eval(code, names)
        if inspect.isawaitable(value):
            await value
    return printed.getvalue()


@pytest.mark.parametrize("test", list(examples()))
def test_an_example_gives_what_it_says(test, quorate_cluster, client):
    async def run_all():
        names = dict(test.globs)
        names["client"] = client
        if ".sync." not in test.name:
            names["client"] = quorate.Client(quorate_cluster.endpoints)
        for example in test.examples:
            got = await run(example, names)
            assert doctest.OutputChecker().check_output(example.want, got, 0), f"{example.source}gave {got!r}"

    asyncio.run(run_all())


def blocks():
    """The fenced blocks of the page: what stands behind the fence, and the lines."""
    for block in re.findall(r"^```(.*?)\n(.*?)^```", "".join(it.read_text() for it in PAGES), re.DOTALL | re.MULTILINE):
        yield re.split("[ ,]", block[0]), block[1]


def type_the_page(folder, variables, rename=str):
    """Types all but the installation and the cluster, and returns the options for further commands."""
    program = pathlib.Path(binary())
    path = os.pathsep.join([str(pathlib.Path(sys.executable).parent), str(program.parent), os.environ["PATH"]])
    options = {"cwd": folder, "env": {**os.environ, "PATH": path, **variables}, "text": True}
    with contextlib.ExitStack() as running:
        for [language, name], original in blocks():
            text = rename(original)
            commands = [part.split("\n", 1) for part in re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]]
            if language == "python":
                (folder / name).write_text(text)
            elif name == "terminal":
                for command, expected in commands:
                    ran = subprocess.run(command, shell=True, capture_output=True, timeout=PATIENCE_S, **options)
                    assert ran.stdout == expected, ran.stderr
            elif name == "worker":
                [[command, expected]] = commands
                worker = running.enter_context(subprocess.Popen(command.split(), stderr=subprocess.PIPE, **options))
                running.callback(worker.terminate)
                while worker.stderr.readline() != expected:
                    assert worker.poll() is None
    return options


def test_the_page_is_typed_word_for_word(quorate_cluster, client, tmp_path):
    options = type_the_page(tmp_path, {"QUORATE_ENDPOINTS": ",".join(quorate_cluster.endpoints)})
    # One of its files is a test.
    assert subprocess.run([sys.executable, "-m", "pytest", "-q"], timeout=PATIENCE_S, **options).returncode == 0


@pytest.fixture(scope="module")
def tenant():
    """The environment of `shop`, which has the advised role beside `ads` in a cluster with TLS."""
    page = (PAGES[0].parents[1] / "operations/security.md").read_text()
    role = re.search(r"quorate role set shop[^`]+", page)[0]
    with subprocess.Popen([binary(), "dev", "--tls", "--base-port", "0"], stdout=subprocess.PIPE, text=True) as dev:
        try:
            admin = pathlib.Path(next(line for line in dev.stdout if "QUORATE_PROFILE=" in line).split("=")[1].strip())
            variables = {"QUORATE_ENDPOINTS": ",".join(tomllib.loads(admin.read_text())["endpoints"])}
            path = os.pathsep.join([str(pathlib.Path(binary()).parent), os.environ["PATH"]])
            options = {"env": {**os.environ, **variables, "PATH": path, "QUORATE_PROFILE": str(admin)}, "cwd": admin.parent}
            script = f"{role}quorate account set shop --role shop; quorate certificate client shop --dir ."
            subprocess.run([binary(), "pool", "create", "batch", "--capacity=licence=[l1]"], check=True, **options)
            for name in ("shop", "ads"):
                subprocess.run(["sh", "-ec", script.replace("shop", name)], check=True, timeout=PATIENCE_S, **options)
            yield {**variables, "QUORATE_PROFILE": str(admin.with_name("shop.toml"))}
        finally:
            dev.terminate()


def with_names_of_shop(text):
    text = re.sub(r"\b(greeting|(orders|parcels|stock|cart|expired)/)", r"shop/\1", text)
    text = re.sub(r'\b((report|carts|sweep|ingest|totals)"|words["/ ])', r"shop-\1", text)
    # A tenant cannot create pools, and uses the shared one.
    text = re.sub(r"client.create_pool.*", "", text).replace('"licences"', '"batch"')
    return text.replace(".connect(split, count)", '.connect(split, count), name="shop-1", plain=True')


def test_the_page_works_for_a_tenant(tenant, tmp_path):
    type_the_page(tmp_path, tenant, with_names_of_shop)


def test_a_denied_singleton_names_its_permission(tenant, monkeypatch):
    for name, value in tenant.items():
        monkeypatch.setenv(name, value)
    with (
        quorate.sync.Client() as client,
        client.singleton("ads-sweep", print) as singleton,
        pytest.raises(quorate.QuorateError, match=r"write keys:elections/ads-sweep/\*"),
    ):
        singleton.raise_if_denied(PATIENCE_S)


def test_everything_public_says_what_it_is():
    for name in quorate.__all__:
        assert inspect.getdoc(getattr(quorate, name)), name
