"""A circuit breaker for acquires. Without it, each call retries by itself in an outage, and that fills the processor.

The breaker is open while running calls for many locks have failed at every address. It then lets a few requests through
as probes, and delays the others. A delayed request fails only with a probe that was sent after it arrived, or by its
own timeout, so never because of an outage that was already over. Any result that shows a working gateway closes the
breaker.

There is no mutex, because a signal handler can interrupt any line. A race can cost an extra probe or a missed wake-up,
so every wait has a timeout.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from itertools import islice
from typing import NamedTuple, TypeVar

from ._clock import now
from ._errors import RedlockdError, Unavailable
from ._request import LockOptions
from ._waiting import Flag, Waiter

# With fewer, one bad key or a sequential program could open the breaker, although their retries cost little.
MIN_FAILING_LOCKS = 8
# A request that began sooner after a gateway has worked is no sign of an outage.
QUIET_SECONDS = 0.5
PROBE_INTERVAL = 0.5
# With less time, a probe could mistake a slow gateway for a dead one.
SHORTEST_PROBE = 1.4
OUTAGE_CODES = (None, "no_quorum", "indeterminate")

RAMP_FIRST_LIMIT = 2
RAMP_DOUBLING_SECONDS = 1.0
RAMP_SECONDS = 4.0

Result = TypeVar("Result")
Send = Callable[[float], Awaitable[Result]]
"""Sends a request with this timeout."""


class Attempt(NamedTuple):
    """One request for a lock."""

    options: LockOptions
    timeout: float
    deadline: float
    """The end of the caller's `wait`."""
    is_queued: bool
    """Whether the call has found the lock held, and has a queue position to keep."""
    has_tried_others: bool
    """Whether the call has already failed at all other addresses."""

    @property
    def may_be_delayed(self) -> bool:
        return not self.is_queued and (self.options.wait is None or self.options.wait > 0)


class Breaker:
    """The circuit breaker of one client in one process."""

    def __init__(self) -> None:
        self._worked_at = -math.inf
        self._outage: _Outage | None = None
        self._ramp: _Ramp | None = None

    @property
    def is_open(self) -> bool:
        outage = self._outage
        return outage is not None and outage.affects()

    async def run(self, attempt: Attempt, send: Send[Result], waiter: Waiter) -> Result:
        """Calls `send`, now or after a delay, or raises `Unavailable` without calling it."""
        began = now()
        try:
            result = await (self._admit(attempt, send, waiter) if attempt.may_be_delayed else send(attempt.timeout))
        except RedlockdError as error:
            if isinstance(error, Unavailable) and error.code in OUTAGE_CODES:
                self._count(attempt, error, began)
            else:
                self._close()
            raise
        self._close()
        return result

    def leave(self, options: LockOptions) -> None:
        """Stops counting a lock, because its call has ended. Another call for it counts again with its next failure."""
        if outage := self._outage:
            outage.failing_locks.pop(options.name, None)

    async def _admit(self, attempt: Attempt, send: Send[Result], waiter: Waiter) -> Result:
        outage, ttl = self._outage, attempt.options.ttl
        if outage and outage.affects(ttl):
            left = await outage.delay(attempt, waiter)
            if left is not None:
                return await outage.probe(send, left)
        if self._ramp and self._ramp.applies_to(ttl):
            return await self._ramp.run(attempt, send, waiter)
        return await send(attempt.timeout)

    def _count(self, attempt: Attempt, error: Unavailable, began: float) -> None:
        # A proxy may cut the long polls of queued calls while the gateway is healthy.
        if attempt.is_queued or not attempt.has_tried_others or began < self._worked_at + QUIET_SECONDS:
            return
        outage = self._outage
        if outage is None:
            outage = self._outage = _Outage(error)
        outage.failing_locks[attempt.options.name] = attempt.options.ttl

    def _close(self) -> None:
        self._worked_at = now()
        if outage := self._outage:
            if outage.affects():
                self._ramp = _Ramp(max(outage.failing_locks.copy().values(), default=0))
            self._outage = None
            outage.end()


class _Outage:
    """What has happened since a gateway last worked."""

    def __init__(self, error: Unavailable) -> None:
        self.failing_locks: dict[str, float] = {}
        """The TTL of each lock that fails. There is at most one entry for each running call."""
        self._error = _copy(error)
        """The first failure, or that of the latest probe."""
        self._probed_at = self._failed_probe_at = self._new_lock_at = -math.inf
        self._is_over = False
        self._changed = Flag()

    def affects(self, ttl: float = 0) -> bool:
        """Returns whether many locks with at least this TTL fail. Slow nodes fail only short TTLs."""
        failing = (each for each in self.failing_locks.copy().values() if each >= ttl)
        return len(list(islice(failing, MIN_FAILING_LOCKS))) == MIN_FAILING_LOCKS

    async def delay(self, attempt: Attempt, waiter: Waiter) -> float | None:
        """Delays an attempt until the outage is over, or returns its remaining timeout if it is the next probe."""
        arrived = now()
        if attempt.options.name not in self.failing_locks:
            # A rare new lock is probed at once. It may be healthy, and the failing ones could take every turn.
            previous, self._new_lock_at = self._new_lock_at, arrived
            if arrived >= previous + PROBE_INTERVAL:
                self._probed_at = arrived
                return attempt.timeout
        while True:
            changed, left = self._changed, arrived + attempt.timeout - now()
            if self._is_over:
                return None
            if arrived < self._failed_probe_at or left <= 0:
                raise _copy(self._error)
            if now() >= self._probed_at + PROBE_INTERVAL and left >= SHORTEST_PROBE:
                self._probed_at = now()
                return left
            await waiter(changed, min(PROBE_INTERVAL, left))

    async def probe(self, send: Send[Result], timeout: float) -> Result:
        """Sends a probe. If it fails, so do the attempts that were already delayed when it was sent."""
        sent_at = now()
        try:
            return await send(timeout)
        except Unavailable as error:
            if error.code in OUTAGE_CODES:
                self._error, self._failed_probe_at = _copy(error), max(self._failed_probe_at, sent_at)
                changed, self._changed = self._changed, Flag()
                changed.set()
            raise

    def end(self) -> None:
        self._is_over = True
        self._changed.set()


class _Ramp:
    """A slow start: limits the acquires in flight just after an outage.

    If all waiting calls started at once, each would open a connection, and their handshakes would starve the renewals.
    """

    def __init__(self, longest_ttl: float) -> None:
        self._began, self._longest_ttl = now(), longest_ttl
        self._turns: list[Flag] = []
        """One flag for each running or waiting attempt, oldest first. It is set when the attempt may run."""

    def applies_to(self, ttl: float) -> bool:
        return ttl <= self._longest_ttl and now() < self._began + RAMP_SECONDS

    async def run(self, attempt: Attempt, send: Send[Result], waiter: Waiter) -> Result:
        """Sends an attempt in its turn, but no later than at its deadline or at the end of the ramp."""
        turn = Flag()
        self._turns.append(turn)
        try:
            self._wake_oldest()
            await waiter(turn, min(attempt.deadline, self._began + RAMP_SECONDS) - now())
            return await send(attempt.timeout)
        finally:
            self._turns.remove(turn)
            self._wake_oldest()

    def _wake_oldest(self) -> None:
        age = min(now() - self._began, RAMP_SECONDS)
        limit = int(RAMP_FIRST_LIMIT * 2 ** (age / RAMP_DOUBLING_SECONDS))
        for turn in self._turns[:limit]:
            turn.set()


def _copy(error: Unavailable) -> Unavailable:
    """Returns an equal error without a traceback, because each caller may change the one that it gets."""
    twin = Unavailable(str(error), error.code, dict(error.answer))
    twin.retry_after, twin.__cause__ = error.retry_after, error.__cause__
    return twin
