"""How a handler says what is to become of a message that it cannot handle."""

import traceback

# The largest explanation that is kept with a message.
_LENGTH_MAX = 4_000


class Refuse(Exception):
    """The message can never be handled: it fails with this reason."""


class Retry(Exception):
    """It cannot be handled now: it comes again, after a pause that grows."""


class _CannotStart(Exception):
    """The handler's constructor has raised, which no message has caused."""


def meaning(error: BaseException) -> tuple[str, str]:
    """What an exception means, and why. Any other than those above is a fault of the handler: it is tried a few times."""
    if isinstance(error, Refuse):
        return "refuse", str(error)
    if isinstance(error, Retry):
        return "retry", str(error)
    if isinstance(error, _CannotStart):
        return "start", str(error)
    lines = traceback.format_exception(error)
    return "crash", "".join(lines).strip()[-_LENGTH_MAX:]
