"""Resources, labels and connections of shard sets."""

import json

import pytest
from test_shards import until
from test_worker import PATIENCE_S, eventually

import quorate

TRAINER = """
import quorate, sys

@quorate.process
def train(message):
    message.answer(message.units)

sys.stderr = sys.stdout
quorate.run(quorate.Network("training", pool="trainers").add(train, needs={"licence": 1, "gpu": 1}), capacity={"gpu": [3]})
"""


def test_the_needs_of_a_set_change_key_by_key(client):
    client.create_pool("seats", {"seat": 2})
    created = client.create_named_shard_set("needy", pool="seats", needs={"seat": 1, "cpu": 0.5}, requires={"disk": "ssd"})
    assert (created.pool, created.needs, created.requires) == ("seats", {"seat": 1, "cpu_millis": 500}, {"disk": "ssd"})

    changed = client.update_shard_set("needy", needs={"seat": 0, "gpu": 1}, requires={"disk": ""}, pool="")
    assert (changed.pool, changed.needs, changed.requires) == (None, {"cpu_millis": 500, "gpu": 1}, {})
    with pytest.raises(ValueError, match="gpu"):
        client.update_shard_set("needy", needs={"gpu": -1})
    with pytest.raises(quorate.Rejected, match="no pool absent"):
        client.update_shard_set("needy", pool="absent")
    assert client.shard_set("needy") == changed

    assert client.add_shards("needy", ["acme"], needs={"gpu": 2}).added == ["acme"]
    assert client.add_shards("needy", ["acme"]).updated == []
    assert client.add_shards("needy", ["acme"], needs={}).updated == ["acme"]
    client.delete_shard_set("needy")


def test_a_shard_gets_its_units_on_the_worker_that_has_them_and_keeps_its_licence_in_a_drain(client):
    def copy(host, gpu):
        offers = {"labels": {"host": host, "disk": "ssd"}, "resources": {"gpu": [gpu], "memory": "1GiB"}}
        return client.named_shards("licensed", address=f"{host}:1", identity=host, **offers)

    client.create_pool("named-licences", {"licence": ["l1", "l2"]})
    with (
        client.named_shards("licensed", address="plain:1", pool="named-licences", needs={"licence": 1}) as plain,
        copy("m7", 0) as old,
    ):
        client.add_shards("licensed", ["acme"], needs={"gpu": 1, "memory": "1GiB"}, requires={"disk": "ssd"})
        eventually("it is served", old.owned)
        units = old.owned()[0].units
        assert units["gpu"] == ["0"] and units["licence"] in (["l1"], ["l2"])
        assert client.routes("licensed")[0].units == units

        with copy("m8", 3) as new:
            eventually("the new copy is registered", lambda: client.shard_set("licensed").workers == 3)
            assert client.drain_workers({"host": "m7"}) == ["licensed.m7"]
            eventually("it has moved", new.owned)
            assert new.owned()[0].units == {**units, "gpu": ["3"]} and not plain.owned()
            assert client.undrain_workers({"host": "m7"}) == ["licensed.m7"]

            client.pin("licensed/acme", alone=True)
            assert any("takes no other partition" in hold.text for hold in client.holds("licensed"))
    client.delete_shard_set("licensed")


def test_reports_on_a_peer_reach_the_paths(run):
    async def work(client):
        async with client.shards("sending", 1, address="a:1") as sending, client.shards("receiving", 1, address="b:1"):
            assert await client.connect_shards("sending", "receiving")
            assert not await client.connect_shards("sending", "receiving")
            assert (await client.shard_set("sending")).sends_to == ["receiving"]
            paths = await client.follow_paths("sending")

            peer = await (await client.router("receiving", 1)).peer("any key")
            [route] = await client.routes("receiving")
            assert (peer.partition, peer.address, peer.token) == ("receiving/0", "b:1", route.token)
            await until(lambda: sending.owned() and [path.state for path in paths.values()] == ["unknown"])

            [shard] = sending.owned()
            shard.report_broken(peer, ConnectionRefusedError("no listener"))
            await until(lambda: paths["sending/0->receiving/0"].state == "broken")
            assert "no listener" in paths["sending/0->receiving/0"].error
            shard.report_up(peer)
            await until(lambda: paths["sending/0->receiving/0"].state == "up")

            assert await client.disconnect_shards("sending", "receiving")
            await until(lambda: not paths)

    run(work)


def test_a_handler_of_a_network_gets_the_units_of_its_pool_and_its_worker(programs, client):
    client.create_pool("trainers", {"licence": ["l1"]})
    programs.python(TRAINER).says("started")
    assert json.loads(client.send("training", "train", "batch", within=PATIENCE_S)) == {"gpu": ["3"], "licence": ["l1"]}
    client.delete_network("training")


def test_a_failing_save_does_not_postpone_a_revocation(client):
    def save(shard, _):
        if is_disk_full:
            raise OSError("disk full")

    is_disk_full = True
    client.create_pool("contested", {"licence": 2}, tenants={"team": {}, "urgent": {"guarantee": {"licence": 1}}}, grace=1)
    shards = client.shards("revoked", 2, address="a:1", pool="contested", tenant="team", needs={"licence": 1})
    with shards.with_state(lambda *_: [], save, periodic_saves=False) as served:
        eventually("both are served", lambda: len(served.owned()) == 2)
        tokens = {shard.number: shard.token for shard in served.owned()}
        with client.acquire("contested", licence=1, tenant="urgent", wait=PATIENCE_S):
            loss = served.lost()
            assert "revoked" in loss.cause and "disk full" in loss.cause
            del tokens[loss.shards[0]]
            assert {shard.number: shard.token for shard in served.owned()} == tokens
            is_disk_full = False
    client.delete_shard_set("revoked")
