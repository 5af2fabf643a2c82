"""Keeps waiting callers from using up the open files or threads of the process. Each request that waits needs both.

A caller that has been refused is admitted to wait in the gateway, until such callers use a quarter of the limit. Beyond
that, only a few callers of each client, lock and mode are admitted, and the others wait here in order. A caller leaves
when it is granted, not when it releases, so none waits here for a holder or for another lock. It joins the
gateway's queue at the position of its call, and a reader at the end.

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

# The rest is for renewals, for requests that do not wait, and for the program.
SHARE = 1 / 4
# So the gateway can grant several slots in one round trip, and has a waiter while the next one is admitted.
ALWAYS_ADMITTED = 8
# Between two writers, only the readers in the gateway enter. So those of one lock may use this share, whatever waits
# for other locks, until the limit is nearly reached.
READERS_SHARE, NEARLY_ALL = 1 / 8, 3 / 4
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

    def __init__(self, process: _Queues, is_shared: bool) -> None:
        self._process = process
        self._is_shared = is_shared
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
        own = len(self._admitted)
        share = NEARLY_ALL if self._is_shared and own < READERS_SHARE * limit else SHARE
        return own < min(ALWAYS_ADMITTED, limit / 16) or len(self._process.admitted) < share * limit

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

    def join(self, name: Hashable, is_shared: bool) -> None:
        process = per_process(_Queues)
        self._queue = process.by_name.setdefault(name, _Queue(process, is_shared))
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
