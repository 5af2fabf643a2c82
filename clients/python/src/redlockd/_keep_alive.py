"""Decides which connection a request uses while an address responds only with 503.

A gateway without a quorum closes connections, so that a load balancer can lead the client to another gateway. If all of
them lack the quorum, that only costs TLS handshakes, which can take most of a core. So most requests ask it to keep the
connection. Those then fill the pool, and only a new connection lets the balancer choose again.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from urllib.parse import SplitResult

from ._clock import now

# If two of three gateways are cut off, these reach the third one 99 times in 100.
FIRST_CLOSES = 10
# After those, the gateways may close one connection in this time.
CLOSE_INTERVAL = 1.0


class Use(Enum):
    """How a request uses the connections."""

    ANY = auto()
    """It takes any connection, which the gateway may close."""
    KEEP = auto()
    """It takes any connection, and has `Prefer: keep-alive`."""
    NEW = auto()
    """It opens a new connection, which the gateway may close."""


@dataclass
class _Outage:
    empty_at: float
    """A token bucket of closes, as the time at which it was empty."""
    has_kept: bool = False


class KeepAlive:
    """The state of each HTTPS address whose latest response was a 503."""

    def __init__(self) -> None:
        self._outages: dict[SplitResult, _Outage] = {}

    def next_use(self, server: SplitResult) -> Use:
        """Decides for the next request, and counts it as a close unless it keeps its connection."""
        outage = self._outages.get(server)
        if outage is None:
            return Use.ANY
        empty_at = max(outage.empty_at, now() - FIRST_CLOSES * CLOSE_INTERVAL) + CLOSE_INTERVAL
        if now() < empty_at:
            outage.has_kept = True
            return Use.KEEP
        outage.empty_at = empty_at
        return Use.NEW if outage.has_kept else Use.ANY

    def record(self, server: SplitResult, status: int) -> bool:
        """Records a response. Returns whether it is the first after a series of 503s."""
        if status == 503 and server.scheme == "https":
            self._outages.setdefault(server, _Outage(now() - FIRST_CLOSES * CLOSE_INTERVAL))
            return False
        return self._outages.pop(server, None) is not None
