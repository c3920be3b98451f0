"""One name is one lock, election or shard set, in Rust, in Python and for the command."""

import itertools
import pathlib

import pytest
from test_shards import KEYS, owner
from test_worker import eventually

from quorate.testing import binary

HOLDER = """
import sys, quorate.sync
client, name = quorate.sync.Client(), sys.argv[2]

def job(context):
    print("held")
    context.sleep(3600)

if sys.argv[1] == "singleton":
    with client.singleton(name, job):
        sys.stdin.read()
else:
    with getattr(client, sys.argv[1])(name):
        print("held")
        sys.stdin.read()
"""
LOCKS = ["rust lock", "python lock", "command lock"]
ELECTIONS = ["rust campaign", "rust singleton", "python lead", "python singleton"]


def hold(programs, how, name):
    """Starts a program that prints `held` when it has the name, and gives it up at the end of its input."""
    language, call = how.split()
    if language == "rust":
        return programs.start(pathlib.Path(binary()).with_name("name_holder"), call, name)
    if language == "python":
        return programs.python(HOLDER, call, name)
    return programs.start(binary(), "lock", name, "--", "sh", "-c", "echo held; cat")


@pytest.mark.parametrize(("first", "second"), [*itertools.permutations(LOCKS, 2), *itertools.permutations(ELECTIONS, 2)])
def test_two_holders_of_a_name_exclude_each_other(programs, client, first, second):
    holder = hold(programs, first, "billing").says("held")
    waiter = hold(programs, second, "billing")
    queue = "lock/billing/" if first in LOCKS else "elections/billing/"
    eventually("the second one waits", lambda: client.count(queue) == 2 or waiter.output)
    assert waiter.output == ""
    holder.process.stdin.close()
    waiter.says("held").process.stdin.close()
    assert holder.result() == waiter.result() == "held\n"


def test_rust_and_python_share_a_shard_set_and_agree_on_its_keys(programs, client):
    rust = hold(programs, "rust shards", "mixed").says("held")
    with client.shards("mixed", 64, address="python:1") as shards:
        eventually("it is even", lambda: len(shards.owned()) == 32)
        keys = ["größe", *KEYS]
        eventually("both own keys", lambda: {owner(shards.router, key) for key in keys} == {None, "rust:1"})
        rust.process.stdin.write("".join(f"{key}\n" for key in keys).encode())
        rust.process.stdin.close()
        assert rust.result().split()[1:] == [str(shards.router.shard_of(key)) for key in keys]
        eventually("Python has all", lambda: len(shards.owned()) == 64)
