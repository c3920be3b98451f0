"""The partitions of the test cluster."""

import pytest

import quorate
import quorate.sync
import quorate.testing


def test_an_isolated_leader_is_replaced_and_catches_up_after_healing():
    with quorate.testing.cluster(3) as cluster:
        cluster.client().put("color", "blue")
        old = cluster.leader()
        cluster.partition([old])
        quorate.sync.Client([cluster.endpoints[cluster.leader() - 1]]).put("color", "red")
        isolated = quorate.sync.Client([cluster.endpoints[old - 1]], timeout=2)
        assert isolated.get("color", local=True).text == "blue"
        cluster.restart(old)
        with pytest.raises(quorate.Unavailable):
            isolated.get("color")
        cluster.heal()
        assert quorate.sync.Client([cluster.endpoints[old - 1]], timeout=20).get("color").text == "red"
        for groups in ([[4]], [[1], [1, 2]]):
            with pytest.raises(ValueError, match="at most once"):
                cluster.partition(*groups)
