"""Handlers that forget their state and set timers."""

import datetime
import math
import time

import pytest
from test_worker import eventually, running, saved

import quorate


def test_a_handler_can_be_tested_without_a_cluster():
    message = quorate.Message("", state="1", timer="w")
    assert (message.timer, quorate.Message("").timer) == ("w", None)
    message.forget()
    assert message.state is None
    message.set_timer("date", at=datetime.datetime.fromtimestamp(7, datetime.UTC))
    message.set_timer("time", at=8.5)
    message.set_timer("gone", after=1)
    message.cancel_timer("gone")
    assert message.timer_changes == {"date": 7, "time": 8.5, "gone": None}
    message.set_timer("past", after=datetime.timedelta(seconds=-5))
    assert message.timer_changes["past"] <= time.time() + 0.001


@pytest.mark.parametrize(
    ("when", "error"),
    [({}, TypeError), ({"after": 1, "at": 1}, TypeError), ({"after": math.nan}, ValueError), ({"at": math.inf}, ValueError)],
)
def test_a_timer_needs_one_valid_time(when, error):
    with pytest.raises(error, match="timer"):
        quorate.Message("").set_timer("w", **when)


def test_concurrent_calls_get_their_keys_firings(client):
    @quorate.process(state=True, concurrency=4)
    async def session(message):
        if message.timer:
            yield quorate.Send(message.state, key=message.timer)
            message.forget()
        else:
            message.save(message.text)
            message.set_timer("end", after=0.05)
            message.set_timer("never", after=0)
            message.cancel_timer("never")
            message.answer("ok")

    @quorate.process(state=True)
    def total(message):
        message.save(int(message.state or 0) + int(message.text))

    with running(client, quorate.Network("sessions").connect(session, total)):
        for number in range(1, 5):
            client.send("sessions", "session", number, key=str(number))
        eventually("all have ended", lambda: saved(client, "sessions", "total") == {"end": "10"})
        assert saved(client, "sessions", "session") == {}


def test_applying_a_network_that_strands_state_is_refused_unless_forced(client):
    old, new = (quorate.process(name=name)(lambda message: None) for name in ("old", "new"))
    client.apply_network(quorate.Network("orphans").connect(old))
    client.put("networks/orphans/state/old/k", "1")
    with pytest.raises(quorate.Rejected, match="lacks process old, which has saved state"):
        client.apply_network(quorate.Network("orphans").connect(new))
    assert client.apply_network(quorate.Network("orphans").connect(new), force=True).outcome == "updated"


def test_a_file_does_not_replace_an_unrelated_network_of_its_name(client, tmp_path):
    file = tmp_path / "namesake.toml"
    file.write_text('processes = [{ id = "a", component = "a" }]')
    client.apply_network(file)
    file.write_text('processes = [{ id = "b", component = "b" }]')
    with pytest.raises(quorate.Rejected, match="a network named namesake exists"):
        client.apply_network(file)
    assert client.apply_network(file, "namesake").outcome == "updated"
