"""Standbys, and sets that grow."""

import asyncio
import json

from test_shards import KEYS, until


def test_a_promoted_standby_passes_its_state_to_load(run):
    async def work(client):
        loaded = {}

        async def follow(standby):
            standby.set_ready()
            await standby.ended()
            return standby.owner

        def copy(address):
            async def load(shard, followed):
                loaded[address, shard.number] = followed

            shards = client.shards("followed", 2, address=address)
            return shards.with_state(load, lambda *_: asyncio.sleep(0), standbys=1, follow=follow)

        async with copy("a:1") as first:
            await until(lambda: len(first.owned()) == 2)
            async with copy("b:1") as second:
                await until(second.owned)
                number = second.owned()[0].number
            await until(lambda: len(first.owned()) == 2)
        assert loaded == {("b:1", number): "a:1", ("a:1", number): "b:1", ("a:1", 1 - number): None}

    run(work)


def test_state_reaches_the_children_of_a_resize(run):
    async def load(shard, _):
        for name in shard.lineage:
            if saved := await shard.get_blob(f"grown/{name}"):
                return [key for key in json.loads(saved) if shard.contains(key)]
        return []

    async def save(shard, keys):
        await shard.put_blob(f"grown/{shard.lineage[0]}", json.dumps(keys))

    async def work(client):
        async with client.shards("grown", 2, address="a:1", resizable=True).with_state(load, save) as shards:
            for key in KEYS:
                async with shards.router.route(key) as route:
                    route.state.append(key)
            await client.resize("grown", 6)
            assert len(shards.owned()) == 6
            for key in KEYS:
                async with shards.router.route(key) as route:
                    assert key in route.state
                    assert all(route.shard.contains(it) for it in route.state)

    run(work)
