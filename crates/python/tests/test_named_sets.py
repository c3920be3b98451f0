"""Named shard sets, and sets that are deleted and created again."""

import asyncio

import pytest
from test_shards import owner, until
from test_worker import eventually

import quorate


def test_names_are_added_removed_and_synced(client):
    assert client.create_named_shard_set("listed").named
    assert client.add_shards("listed", iter(["acme", "42", "eu/größe"])).count == 3
    assert client.remove_shards("listed", ["42", "absent"]) == quorate.ChangedShards([], ["42"], 2)

    wanted = ["acme", "eu/größe", "globex"]
    assert client.sync_shards("listed", wanted, dry_run=True) == quorate.ChangedShards(["globex"], [], 3)
    assert [route.name for route in client.routes("listed")] == wanted[:2]
    with pytest.raises(TypeError, match="a list of names"):
        client.add_shards("listed", "acme")
    with pytest.raises(quorate.Rejected, match="control character"):
        client.add_shards("listed", ["a\nb"])
    with pytest.raises(quorate.Rejected):
        client.sync_shards("listed", [])
    assert client.sync_shards("listed", [], force=True).count == 0
    client.delete_shard_set("listed")


def test_a_removed_shard_is_saved_and_its_name_returns_with_that_state(run):
    async def load(shard, _):
        return [int(await shard.get_blob(f"counts/{shard.lineage[0]}") or 0)]

    async def save(shard, count):
        await shard.put_blob(f"counts/{shard.lineage[0]}", str(count[0]))

    async def work(client):
        async with client.named_shards("counted", address="a:1").with_state(load, save, periodic_saves=False) as shards:
            await client.add_shards("counted", ["eu/acme", "42"])
            async with shards.router.route("eu/acme") as route:
                route.state[0] = 7
                removed = route.shard
            async with shards.router.route("42") as route, shards.router.guard("42") as guarded:
                assert guarded.shard.name == "42" and not hasattr(route.shard, "number")
                other = route.shard

            await client.remove_shards("counted", ["eu/acme"])
            await until(lambda: not removed.is_owned)
            assert await client.get_blob("counts/eu%2Facme") == b"7"
            with pytest.raises(quorate.NotFound, match="has no shard"):
                async with shards.router.route("eu/acme"):
                    pass

            await client.add_shards("counted", ["eu/acme"])
            async with shards.router.route("eu/acme") as route:
                assert route.state == [7] and route.shard.token > removed.token and other.is_owned
        await client.delete_shard_set("counted")

    run(work)


def test_preload_gets_the_name(client):
    def copy(address):
        shards = client.named_shards("warmed", address=address, warm_up=60)
        return shards.with_state(lambda _, warm: warm, lambda *_: None, preload=lambda name: name)

    with copy("a:1") as old:
        client.add_shards("warmed", ["7", "acme"])
        eventually("both are served", lambda: len(old.owned()) == 2)
        with copy("b:1") as new:
            eventually("one has moved", new.owned)
            with new.router.guard(new.owned()[0].name) as route:
                assert route.state == route.shard.name
            assert owner(client.router("warmed"), route.shard.name) in ("a:1", "b:1")
    client.delete_shard_set("warmed")


def test_a_router_follows_a_new_set_and_a_worker_that_cannot_serve_it_says_so(run):
    async def read_all(shards):
        async for _ in shards:
            pass

    async def work(client):
        async with client.shards("replaced", 2, address="old:1") as old:
            reading = asyncio.create_task(read_all(old))
            await until(lambda: old.is_ready and len(old.owned()) == 2)
            router = await client.router("replaced", 2)
            await client.delete_shard_set("replaced", force=True)
            async with client.shards("replaced", 3, address="new:1") as new:
                with pytest.raises(quorate.Rejected, match="has 3 shards, not 2"):
                    await reading
                assert not old.is_ready
                await until(lambda: all(router.shard_of(key) == new.router.shard_of(key) for key in "abcdefgh"))
                async with router.route("cart/17") as route:
                    assert route.address == "new:1"
        await client.delete_shard_set("replaced")

    run(work)
