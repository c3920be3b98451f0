"""The lists and live tables of routes, grants and paths."""

import asyncio
import dataclasses

import pytest
from test_watches import cancelling
from test_worker import eventually

import quorate


def assert_complete(row):
    """Rows are not built by their constructors, which would refuse missing and unknown fields."""
    assert vars(row) == vars(dataclasses.replace(row))


def test_a_table_routes_keys_like_the_list_and_the_router(client):
    routes = client.follow_routes("viewed")
    assert routes == {}
    with pytest.raises(quorate.NotFound):
        client.routes("viewed")

    with client.shards("viewed", 4, address="a:1") as shards:
        eventually("all are served", lambda: [it.state for it in routes.values()] == ["serving"] * 4)
        served_at = routes.revision
        route = routes.of_key("größe")
        assert route.owner.address == "a:1"
        assert len({id(it.owner) for it in routes.values()}) == 1
        assert_complete(route)
        assert route.shards == [shards.router.shard_of("größe")]
        assert client.routes("viewed", key="größe") == [route]

    eventually("its owner is gone", lambda: routes[route.partition].owner is None)
    assert client.routes("viewed", key="größe", at_revision=served_at) == [route]


def test_a_table_of_grants_has_units_and_survives_cancelled_waits(run):
    async def work(client):
        await client.create_pool("viewed", {"gpu": ["card7"]})
        grants = await client.follow_grants("viewed")
        async with client.acquire("viewed", {"gpu": 1}):
            while [it.units for it in grants.values()] != [{"gpu": ["card7"]}]:
                assert await cancelling(grants.changed)
            assert await client.grants("viewed") == list(grants.values())
            assert_complete(*grants.values())
        while grants:
            await grants.changed()

        waiting = asyncio.ensure_future(grants.changed())
        grants.close()
        assert not await waiting

    run(work)


def test_a_path_without_owners_is_pending(client, tmp_path):
    file = tmp_path / "pair.toml"
    file.write_text(
        'policy = { partitions = 2 }\nconnections = [{ from = "a", to = "b" }]\n'
        'processes = [{ id = "a", component = "none" }, { id = "b", component = "none" }]\n'
    )
    client.apply_network(file)
    [path] = client.paths("pair")
    assert (path.state, path.sender) == ("pending", None)
    assert_complete(path)
    assert client.follow_paths("pair") == {path.connection: path}
