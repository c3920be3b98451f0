"""Visits of a shop come in as lines, are parsed, joined with the products, and counted by category. Start it several times, and
kill one: no visit is lost, and none counts twice."""

from collections.abc import Iterator

import quorate

PRODUCTS = {"1": "books", "2": "games", "3": "music"}


@quorate.source
def lines() -> Iterator[str]:
    for number in range(3_000):
        yield f"visit={number} product={number % 3 + 1}"


@quorate.process
def parse(message: quorate.Message) -> Iterator[dict[str, str]]:
    yield dict(word.split("=") for word in message.text.split())


@quorate.process
def join(message: quorate.Message) -> Iterator[quorate.Send]:
    visit = message.json()
    yield quorate.Send(visit["visit"], key=PRODUCTS[visit["product"]])


@quorate.process(state=True)
def count(message: quorate.Message) -> None:
    message.save(int(message.state or 0) + 1)


if __name__ == "__main__":
    quorate.run(quorate.Network("shop").connect(lines, parse, join, count))
