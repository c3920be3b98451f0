"""What `quorate._scope` is for code that nobody can interrupt: it looks at the end whether all was held."""

from quorate import _native


class Scope:
    """From `begin` to `end` somebody works for something that is held."""

    def __init__(self, held: _native.HeldLock | _native.HeldGrant) -> None:
        self._held = held

    def begin(self) -> None:
        """The work begins."""

    def end(self, raised: type[BaseException] | None) -> bool:
        """The work has ended. Gives whether what it was for was lost, and nothing else went wrong."""
        return raised is None and not self._held.is_held
