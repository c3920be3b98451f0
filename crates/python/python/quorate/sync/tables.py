# Made by make_sync.py from ../tables.py.
"""Views that stay current in memory."""

from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from typing import Any, TypeVar

from quorate import _native, views

Row = TypeVar("Row")


class LiveTable(Mapping[str, Row]):
    """The rows of a view by id, kept current in the background. `items()` and `values()` are copies as of one revision."""

    def __init__(self, table: _native.Table, read: Callable[[dict[str, Any]], Row], id_field: str) -> None:
        self._table = table
        self._read = read
        self._id_field = id_field

    def __getitem__(self, row_id: str) -> Row:
        found = self._table.get(row_id)
        if found is None:
            raise KeyError(row_id)
        return self._read(found)

    def __iter__(self) -> Iterator[str]:
        return iter(self.copy())

    def __len__(self) -> int:
        return len(self._table)

    def copy(self) -> dict[str, Row]:
        """All rows as of one revision."""
        return {it[self._id_field]: self._read(it) for it in self._table.rows()}

    def items(self) -> ItemsView[str, Row]:
        return self.copy().items()

    def values(self) -> ValuesView[Row]:
        return self.copy().values()

    @property
    def revision(self) -> int:
        """The revision at which the table was loaded or last changed."""
        return self._table.revision

    @property
    def problem(self) -> str | None:
        """Why the rows may be stale, such as an unreachable cluster."""
        return self._table.problem

    def changed(self) -> bool:
        """Waits until the rows have changed since this last returned. Returns False once the table is closed."""
        self._table.wait()
        return self._table.mark_seen()

    def close(self) -> None:
        """Stops following the view, as dropping the table does. Later reads raise `ValueError`."""
        self._table.close()


class RouteTable(LiveTable[views.Route]):
    """A live table of routes. See `Client.follow_routes`."""

    def of_key(self, key: str | bytes) -> views.Route | None:
        """The route of a key, or of a name in a named set. None unless the table has the routes of exactly one shard set."""
        found = self._table.of_key(key)
        return None if found is None else self._read(found)
