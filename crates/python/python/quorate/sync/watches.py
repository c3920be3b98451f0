# Made by make_sync.py from ../watches.py.
"""Changes as they come, over lost connections and coordinators."""

from collections import deque
from collections.abc import Mapping
from types import MappingProxyType
from typing import Self

from quorate import _native
from quorate._native import Change


class Changes:
    """Every change of some entries, in order: none is missing, none comes twice. See `Client.watch`."""

    def __init__(self, watch: _native.Watch) -> None:
        self._watch = watch
        self._ready: deque[Change] = deque()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        while not self._ready:
            self._watch.fill()
            while news := self._watch.take():
                self._ready.extend(news[1])
            if not self._ready and self._watch.is_closed:
                raise StopIteration
        return self._ready.popleft()

    def close(self) -> None:
        """Ends it, also for whoever waits in another thread or task."""
        self._watch.close()


class States:
    """Some entries as they are now, again after each change. See `Client.follow`."""

    def __init__(self, watch: _native.Watch) -> None:
        self._watch = watch
        self._state: dict[str, bytes] = {}
        self._is_whole = False

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Mapping[str, bytes]:
        is_new = False
        while not (is_new and self._is_whole):
            self._watch.fill()
            while news := self._watch.take():
                is_new |= self._take_in(*news)
            if not (is_new and self._is_whole) and self._watch.is_closed:
                raise StopIteration
        return MappingProxyType(self._state)

    def close(self) -> None:
        """Ends it, also for whoever waits in another thread or task."""
        self._watch.close()

    def _take_in(self, what: str, changes: list[Change]) -> bool:
        """Gives whether there is something new to be told."""
        if what == "reset":
            self._state.clear()
            self._is_whole = False
        for change in changes:
            if change.value is None:
                self._state.pop(change.key, None)
            else:
                self._state[change.key] = change.value
        if what == "complete":
            self._is_whole = True
        return what in ("changes", "complete")
