"""Managing shard sets, and fencing with their tokens."""

import pytest
from test_shards import until

import quorate


def test_a_set_is_created_changed_and_deleted(client):
    created = client.create_shard_set("managed", 4, warm_up=1.5)
    assert (created.count, created.unowned, created.warm_up, created.restart_grace) == (4, 4, 1.5, None)
    assert client.create_shard_set("managed", 4) == created == client.shard_set("managed")
    with pytest.raises(quorate.Rejected, match="exists with 4 shards"):
        client.create_shard_set("managed", 5)

    changed = client.update_shard_set("managed", warm_up=0, restart_grace=30)
    assert (changed.warm_up, changed.restart_grace) == (None, 30)
    with pytest.raises(quorate.Rejected, match="start one that is resizable"):
        client.resize("managed", 8, dry_run=True)
    assert changed in client.shard_sets()

    client.delete_shard_set("managed")
    with pytest.raises(quorate.NotFound):
        client.shard_set("managed")


def test_a_token_fences_a_transaction_until_the_ownership_ends(run):
    async def work(client):
        put = [quorate.Step.put("fenced", "yes")]
        async with client.shards("tokens", 1, address="a:1") as shards:
            await until(shards.owned)
            token = shards.owned()[0].token
            assert [route.token for route in await client.routes("tokens")] == [token]
            assert (await client.transaction([], put, fence=("tokens/0", token))).succeeded
            with pytest.raises(quorate.Rejected, match="running workers"):
                await client.delete_shard_set("tokens")

        with pytest.raises(quorate.Rejected) as raised:
            await client.transaction([], put, fence=("tokens/0", token))
        assert raised.value.reason == "STALE_EPOCH"

    run(work)
