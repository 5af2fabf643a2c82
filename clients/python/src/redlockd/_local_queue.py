"""Keeps waiting callers from using up the open files or threads of the process. Each request that waits needs both.

A caller that has been refused is admitted to wait in the gateway, or else waits here in order. Admitted callers may use
half of the limit, and those of one client, lock and mode half of what the others have left of that. So a crowded lock
leaves room for the next one. A caller leaves when it is granted, not when it releases, so none waits here for a holder
or for another lock.

Nothing here holds a mutex, because a finalizer or a signal handler can interrupt any line. A race can admit a caller
too many, but skips none.
"""

from __future__ import annotations

from collections.abc import Hashable
from contextlib import suppress
from weakref import WeakSet, WeakValueDictionary

from ._open_files import soft_limit
from ._process import per_process
from ._thread_limit import container_limit, user_limit
from ._waiting import Flag, Waiter

# A lock may always use this share of the limit: 8 of 1,024 files. So the gateway can grant several slots or readers in
# one round trip.
LEAST_SHARE = 1 / 128
# With more waiters, the retries of short waits would take the processor from the renewals.
MAX_SHORT_WAITERS = 256


class _Queues:
    """The local queues of one process. Its sets are weak, so that an interrupted cleanup leaves nothing in them."""

    def __init__(self) -> None:
        self.by_name: WeakValueDictionary[Hashable, _Queue] = WeakValueDictionary()
        self.admitted: WeakSet[Flag] = WeakSet()
        self.container_limit = container_limit()


class _Queue:
    """The callers of one client, lock and mode. Each has a flag, which is set when it is admitted."""

    def __init__(self, process: _Queues) -> None:
        self._process = process
        self._waiting: list[Flag] = []
        self._admitted: WeakSet[Flag] = WeakSet()

    def join(self, caller: Flag) -> None:
        self._waiting.append(caller)

    def admit(self) -> None:
        """Admits the oldest callers, as far as there is room."""
        while (oldest := self._waiting[:1]) and self._has_room():
            caller = oldest[0]
            self._admitted.add(caller)
            self._process.admitted.add(caller)
            caller.set()
            self._remove(caller)

    def leave(self, caller: Flag) -> None:
        self._remove(caller)
        self._admitted.discard(caller)
        self._process.admitted.discard(caller)
        self.admit()

    def _has_room(self) -> bool:
        limit = min(soft_limit(), user_limit(), self._process.container_limit)
        unused = limit / 2 - len(self._process.admitted)
        return len(self._admitted) < max(unused, LEAST_SHARE * limit)

    def _remove(self, caller: Flag) -> None:
        with suppress(ValueError):
            self._waiting.remove(caller)


def has_many_waiters() -> bool:
    return len(per_process(_Queues).admitted) > MAX_SHORT_WAITERS


class Position:
    """The position of one caller in a local queue. It has none before `join`, and keeps it until `close`."""

    def __init__(self) -> None:
        self._admitted = Flag()
        self._queue: _Queue | None = None

    @property
    def has_joined(self) -> bool:
        return self._queue is not None

    def join(self, name: Hashable) -> None:
        process = per_process(_Queues)
        self._queue = process.by_name.setdefault(name, _Queue(process))
        self._queue.join(self._admitted)

    async def wait_for_admission(self, waiter: Waiter, seconds: float) -> bool:
        """Returns whether the caller may wait in the gateway. Waits for that for so many seconds at most."""
        if self._queue:
            self._queue.admit()
        if not self._admitted.is_set:
            await waiter(self._admitted, seconds)
        return self._admitted.is_set

    def close(self) -> None:
        if self._queue:
            self._queue.leave(self._admitted)
