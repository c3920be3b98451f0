"""Counts the clicks on each page in tumbling windows of one second, built on timers. Start it several times, and kill one: each
click is in exactly one window, and each window is in the totals once."""

import json
import time
from collections.abc import Iterator

import quorate

WINDOW_S = 1


@quorate.source
def clicks() -> Iterator[quorate.Send]:
    for number in range(300):
        time.sleep(0.005)
        yield quorate.Send("click", key=("home", "cart", "help")[number % 3])


@quorate.process(state=True)
def window(message: quorate.Message) -> Iterator[quorate.Send]:
    # The open windows of this page, by their ends. The next one can open before the last one's timer has had its turn.
    counts: dict[str, int] = json.loads(message.state or "{}")
    if message.timer is None:
        end = (int(time.time()) // WINDOW_S + 1) * WINDOW_S
        counts[str(end)] = counts.get(str(end), 0) + 1
        message.set_timer(str(end), at=end)
    else:
        yield quorate.Send({"end": int(message.timer), "clicks": counts.pop(message.timer)}, key=message.key)
    if counts:
        message.save(counts)
    else:
        message.forget()


@quorate.process(state=True)
def total(message: quorate.Message) -> None:
    print(message.key, message.text, flush=True)
    message.save(int(message.state or 0) + message.json()["clicks"])


if __name__ == "__main__":
    quorate.run(quorate.Network("clicks").connect(clicks, window, total))
