"""The word count of docs/dataflow/python.md, with a source that reads the file `input`."""

from collections.abc import Iterator

import quorate


@quorate.source
def lines() -> Iterator[str]:
    with open("input") as file:
        yield from file


@quorate.process
def split(message: quorate.Message) -> Iterator[quorate.Send]:
    for word in message.text.split():
        yield quorate.Send(word, key=word)


@quorate.process(state=True)
def count(message: quorate.Message) -> None:
    message.save(int(message.state or 0) + 1)


quorate.run(lines, split, count)
