"""A worker with the Python components. Arguments: its name and its session TTL in seconds."""

import sys
import time
from collections.abc import Iterator
from typing import Any

import quorate

from programs.step import POLL_S, decide, delays_ms, fire, label, step


@quorate.source(name="python-source")
def tail(position: str | None) -> Iterator[quorate.Send]:
    with open("input", "rb") as file:
        file.seek(int(position or 0))
        while True:
            line = file.readline()
            while not line.endswith(b"\n"):
                time.sleep(POLL_S)
                line += file.readline()
            yield quorate.Send(line[:-1], key=label(line)[1], position=file.tell())


@quorate.process(name="python")
def forward(message: quorate.Message, config: dict[str, Any]) -> quorate.Send:
    number, key = label(message.data)
    if fault := step(config["process"], number):
        raise {"refuse": quorate.Refuse, "retry": quorate.Retry, "crash": ValueError}[fault]("injected fault")
    return quorate.Send(message.data, key=key if config["assigns_keys"] else message.key)


@quorate.process(name="python-state", state=True)
def count(message: quorate.Message, config: dict[str, Any]) -> quorate.Send:
    output = forward(message, config)
    message.save((message.state or b"") + b"%d " % label(message.data)[0])
    return output


@quorate.process(name="python-timer", state=True)
def window(message: quorate.Message, config: dict[str, Any]) -> Iterator[quorate.Send]:
    if message.timer is None:
        yield count(message, config)
        for name, delay in delays_ms(label(message.data)[0]).items():
            message.set_timer(name, after=delay / 1000)
        return
    state, labels, cancelled = fire(message.timer, message.key, (message.state or b"").decode())
    message.cancel_timer(cancelled)
    if state:
        message.save(state.encode())
    else:
        message.forget()
    yield from (quorate.Send(it.encode(), key=message.key, port="fired") for it in labels)


@quorate.process(name="python-keeper", state=True)
def keep(message: quorate.Message, config: dict[str, Any]) -> Iterator[quorate.Send]:
    yield forward(message, config)
    (number, key), before = label(message.data), (message.state or b"").decode()
    state, is_accepted = decide(config["rule"], number, before)
    if state and state != before:
        message.save(state.encode())
    elif state != before:
        message.forget()
    if is_accepted:
        yield quorate.Send(f"@{number}@{key}@".encode(), key=key, port="fired")


@quorate.process(name="python-batch", batch=7, wait=POLL_S)
def batch(messages: list[quorate.Message], config: dict[str, Any]) -> Iterator[quorate.Send]:
    for message in messages:
        yield forward(message, config)


quorate.run(tail, forward, count, window, keep, batch, name=sys.argv[1], ttl=float(sys.argv[2]))
