"""A job that applies the network file of its argument as `quorate.run` does, and has none of its components."""

import sys
from pathlib import Path

import quorate


class FileNetwork(quorate.Network):
    def to_toml(self) -> str:
        return Path(sys.argv[1]).read_text()


@quorate.process
def unused(_: quorate.Message) -> None:
    """A worker without components would take any partition."""


quorate.run(FileNetwork("pipeline1"), unused, plain=True)  # its certificate is a client's, and it gets no messages
