"""Decides when a request asks a gateway to keep the connection after a 503.

A gateway without a quorum closes connections, so that a load balancer can lead the client to another gateway. If all of
them lack the quorum, that only costs TLS handshakes, which can take most of a core.
"""

from __future__ import annotations

from urllib.parse import SplitResult

from ._clock import now

# If two of three gateways are cut off, these reach the third one 99 times in 100.
FIRST_CLOSES = 10
# After those, the gateways may close one connection in this time.
CLOSE_INTERVAL = 1.0


class KeepAlive:
    """A token bucket of closes for each HTTPS address whose latest response was a 503."""

    def __init__(self) -> None:
        self._empty_at: dict[SplitResult, float] = {}

    def is_preferred(self, server: SplitResult) -> bool:
        """Returns whether the next request should have `Prefer: keep-alive`, and otherwise counts it as a close."""
        empty_at = self._empty_at.get(server)
        if empty_at is None:
            return False
        empty_at = max(empty_at, now() - FIRST_CLOSES * CLOSE_INTERVAL) + CLOSE_INTERVAL
        if now() < empty_at:
            return True
        self._empty_at[server] = empty_at
        return False

    def record(self, server: SplitResult, status: int) -> None:
        if status == 503 and server.scheme == "https":
            self._empty_at.setdefault(server, now() - FIRST_CLOSES * CLOSE_INTERVAL)
        else:
            self._empty_at.pop(server, None)
