"""Lets a thread, a greenlet or a task wait for an event in another thread.

Each operation is written once, as a coroutine that takes a `Waiter`. With `blocking` it never suspends, so `run` needs
no event loop. Nothing here holds a mutex, because a finalizer or a signal handler can interrupt any line.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from typing import Any, TypeVar, Union, cast

from ._clock import now
from ._system import is_green, is_own_thread, new_mutex

Result = TypeVar("Result")
Stop = Union[threading.Event, asyncio.Event]
# On Windows, Ctrl-C does not interrupt a wait.
LONGEST_BLOCK = 0.5
LONGEST_POLL = 0.02
STOP_SECONDS = 0.2


class Alarm:
    """Wakes one thread. A ring that comes before the wait is not lost."""

    def __init__(self) -> None:
        self._mutex = new_mutex()
        self._mutex.acquire()

    def ring(self) -> None:
        with suppress(RuntimeError):  # It has rung already.
            self._mutex.release()

    def wait(self, seconds: float) -> bool:
        """Returns whether it has rung."""
        return self._mutex.acquire(timeout=max(0.0, seconds))


class Flag:
    """An event that happens once."""

    def __init__(self) -> None:
        self.is_set = False
        self.listeners: list[Callable[[], None]] = []

    def set(self) -> None:
        self.is_set = True
        for listener in self.listeners.copy():
            listener()

    @contextmanager
    def calling(self, listener: Callable[[], None]) -> Iterator[None]:
        """Calls `listener` at least once if the flag is set before the block ends."""
        self.listeners.append(listener)
        try:
            if self.is_set:
                listener()
            yield
        finally:
            self.listeners.remove(listener)

    def wait(self, seconds: float) -> None:
        start, alarm, polls = now(), Alarm(), is_green() and not is_own_thread()
        with self.calling(alarm.ring):
            while not self.is_set and (left := start + seconds - now()) > 0:
                if polls:  # A mutex of the system would stop all greenlets.
                    time.sleep(min(left, LONGEST_POLL, 0.0005 + (now() - start) / 10))
                else:
                    alarm.wait(min(left, LONGEST_BLOCK))


Waiter = Callable[[Flag, float], Awaitable[None]]
"""Returns when the flag is set, or after so many seconds."""


async def blocking(flag: Flag, seconds: float) -> None:
    flag.wait(seconds)


class Stopped(BaseException):
    """Ends a wait whose `stop` is set."""


class Stoppable:
    """A waiter that raises `Stopped` when `stop` is set. It does so once, because the cleanup waits too."""

    def __init__(self, waiter: Waiter, stop: Stop) -> None:
        self.waiter, self._stop, self._has_raised = waiter, stop, False

    async def __call__(self, flag: Flag, seconds: float) -> None:
        end = now() + seconds
        while not flag.is_set and now() < end:
            if self._stop.is_set() and not self._has_raised:
                self._has_raised = True
                raise Stopped
            await self.waiter(flag, min(end - now(), STOP_SECONDS))


def suspends(waiter: Waiter) -> bool:
    """Returns whether a waiter belongs to a task."""
    return (waiter.waiter if isinstance(waiter, Stoppable) else waiter) is suspending


async def suspending(flag: Flag, seconds: float) -> None:
    woken = asyncio.get_running_loop().create_future()
    with flag.calling(in_this_loop(woken.cancel)):
        await asyncio.wait({woken}, timeout=seconds)


def in_this_loop(action: Callable[[], object]) -> Callable[[], None]:
    """Returns a function for any thread, which lets the running event loop call `action`."""
    loop = asyncio.get_running_loop()

    def schedule() -> None:
        with suppress(RuntimeError):  # The loop was closed.
            loop.call_soon_threadsafe(action)

    return schedule


def has_running_loop() -> bool:
    return asyncio._get_running_loop() is not None


def run(operation: Coroutine[Any, Any, Result]) -> Result:
    """Runs an operation whose waiter blocks."""
    try:
        operation.send(None)
    except StopIteration as end:
        return cast(Result, end.value)
    raise AssertionError("a blocking operation has suspended")
