"""What can go wrong. Every exception says whether a write was applied."""


class QuorateError(Exception):
    """A call failed.

    `applied` is False when nothing was changed, and None when that is not known. `reason`, `field` and `rule` say why, as the
    cluster does; they may be empty.
    """

    def __init__(self, message: str, applied: bool | None = False, reason: str = "", field: str = "", rule: str = "") -> None:
        super().__init__(message)
        self.applied = applied
        self.reason = reason
        self.field = field
        self.rule = rule


class Rejected(QuorateError):
    """The cluster refuses it: the same call again fails, too."""


class NotFound(Rejected):
    """It does not exist."""


class Unavailable(QuorateError):
    """No coordinator answered in time. Nothing was changed."""


class OutcomeUnknown(QuorateError):
    """No answer came, and the change may have been made."""


class LockTimeout(QuorateError):
    """Others held it all the time."""


class LockLost(QuorateError):
    """A lock or a leadership is not held any more: others may have it."""


class GrantTimeout(QuorateError):
    """A pool did not grant a request in time. The message says why it waited."""


class GrantLost(QuorateError):
    """A grant was revoked or lost before the work was done, or its request was withdrawn."""


class MessageFailed(QuorateError):
    """A message that was sent to a network, or something that came of it, failed."""
