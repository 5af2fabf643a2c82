"""The errors that this package raises."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ._state import Holder


class RedlockdError(Exception):
    """The base of all errors of redlockd.

    `code` is the stable code of the gateway, such as `no_quorum`, or None if no gateway has answered. `answer` is the
    whole problem document that the gateway sent.
    """

    def __init__(self, message: str, code: str | None = None, answer: Mapping[str, Any] | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.answer: Mapping[str, Any] = answer or {}


class Locked(RedlockdError):
    """Another caller holds the lock, and the time to wait is over."""

    @property
    def holder(self) -> Holder | None:
        """Who holds the lock, if the gateway knows."""
        holder = self.answer.get("holder")
        return Holder.parse(holder) if holder else None

    @property
    def writer_waits(self) -> bool:
        """Whether a reader was refused because a writer waits. The holder, another reader, is then not the cause."""
        return self.answer.get("writer_waits") is True


class Lost(RedlockdError):
    """The lease has ended before the work did. Another caller may have the lock."""


class Unavailable(RedlockdError):
    """No gateway can answer now."""

    retry_after: float | None = None
    """How many seconds the gateway asks to wait before the next request."""
    _is_misconfigured = False
    """Whether the token, a certificate or the use of TLS is wrong, so that waiting for a gateway does not help."""


class Refused(RedlockdError):
    """The request will never succeed, because an option or a permission is wrong."""
