"""The blocks of code that run under locks, and which of them an exit belongs to."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from types import FrameType
from typing import Any
from weakref import WeakValueDictionary

from ._lease import Lease
from ._owner import FrameId, Owner
from ._request import LockOptions
from ._statement import Statement, is_entering_with
from ._waiting import has_running_loop, in_this_loop

# Since Python 3.15, an `ExitStack` looks up the exit method through these functions.
LOOKUP_HELPERS = ("_descriptor_get", "_lookup_special")

_current: ContextVar[Block | None] = ContextVar("redlockd", default=None)
blocks_of_generators: WeakValueDictionary[FrameId, Block] = WeakValueDictionary()
"""The innermost block of each generator. Its next step may run in a context that does not have the block."""


def innermost_block() -> Block | None:
    return _current.get()


def waits_for_itself(user: object, servers: object, wanted: LockOptions) -> bool:
    """Returns whether `user`, a thread or task, holds a lock that excludes the one that it wants to wait for."""
    return any(wanted.excludes(held) for holder, held in _held_around(servers, wanted) if holder == user)


def may_wait_for_itself(servers: object, wanted: LockOptions) -> bool:
    """Returns whether the blocks that this code runs in, or was started from, leave no room for its request."""
    around = [held for _, held in _held_around(servers, wanted)]
    if wanted.limit is None:
        return any(map(wanted.excludes, around))
    return wanted.limit <= sum(held.limit is not None and held.plain_keys == wanted.plain_keys for held in around)


def _held_around(servers: object, wanted: LockOptions) -> Iterator[tuple[object, LockOptions]]:
    """Yields the locks of this context with their threads or tasks. Yields none if the wait has a limit."""
    block = _current.get()
    while block and wanted.wait is None:
        lease = block.lease
        if block.is_open and lease._is_owned and lease._tenure.belongs_here() and lease._gateways.servers == servers:
            yield block.user, lease._tenure.options
            if lease._guard:
                yield block.user, lease._guard._tenure.options
        block = block.outer


def runs_under(wanted: LockOptions) -> bool:
    """Returns whether this code runs under one of the locks that it wants, in any mode."""
    block = _current.get()
    while block and not (block.is_open and set(block.lease._tenure.options.plain_keys) & set(wanted.plain_keys)):
        block = block.outer
    return block is not None


class Block:
    """A block of code under a lock. If its `user` is a task, that is cancelled when the lock is lost."""

    def __init__(self, lease: Lease, user: object, owner: Owner) -> None:
        self.lease, self.user, self.owner = lease, user, owner
        self.outer = _innermost_open(_current.get())
        self._has_ended = False
        self._outer_in_generator: Block | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._cancelled_before: int | None = None
        _current.set(self)
        if owner.is_generator:
            self._outer_in_generator = Block.innermost_in(owner.frame)
            blocks_of_generators[owner.frame] = self
        if task := _as_task(user):
            self._cancelling = getattr(task, "cancelling", int)()  # since Python 3.11
            self._notify = in_this_loop(self._watch)
            lease._tenure.ended.listeners.append(self._notify)
            self._timer = task.get_loop().call_later(0, self._watch)

    @staticmethod
    def innermost_in(generator: FrameId) -> Block | None:
        """Returns the innermost open block of a generator."""
        block = blocks_of_generators.get(generator)
        while block and not block.is_open:
            block = block._outer_in_generator
        return block

    @property
    def open_outer(self) -> Block | None:
        return _innermost_open(self.outer)

    @property
    def is_interrupted(self) -> bool:
        """Whether the `with` statement is over, but has not called `end`."""
        return not self._has_ended and self.lease._tenure.is_abandoned()

    @property
    def is_open(self) -> bool:
        return not self._has_ended and not self.is_interrupted

    def _watch(self) -> None:
        """Watches the deadline in the task's own loop, so that the cancellation depends on no other thread."""
        if self._timer:
            self._timer.cancel()
        task = _as_task(self.user)
        if not task or not self.is_open or not self.lease._is_owned or self._cancelled_before is not None:
            return
        if left := self.lease.remaining():
            self._timer = task.get_loop().call_later(min(left, 1.0), self._watch)
        elif self.lease._is_owned:  # Another thread may just have handed it over.
            self._cancelled_before = self._cancelling
            task.cancel()

    def end(self, error: type[BaseException] | None) -> bool:
        """Ends the block. Returns whether it ended with `error` because the lock was lost, and for no other reason."""
        was_open, self._has_ended = not self._has_ended, True
        if _current.get() is self:
            _current.set(self.open_outer)
        if self.owner.is_generator and (outer := Block.innermost_in(self.owner.frame)):
            blocks_of_generators[self.owner.frame] = outer
        if self._timer and was_open:
            self._timer.cancel()
            self.lease._tenure.ended.listeners.remove(self._notify)
        if not was_open or self._cancelled_before is None:
            return False
        has_other_reason = getattr(self.user, "uncancel", int)() > self._cancelled_before  # since Python 3.11
        return error is asyncio.CancelledError and not has_other_reason


def _as_task(user: Any) -> asyncio.Task[Any] | None:
    return None if isinstance(user, int) else user


def is_caller(user: object) -> bool:
    return user == threading.get_ident() or (has_running_loop() and user is asyncio.current_task())


def _innermost_open(block: Block | None) -> Block | None:
    while block and not block.is_open:
        block = block.outer
    return block


class Exit:
    """The exit of one `with` statement."""

    def __init__(self, statement: Statement | None) -> None:
        self.block: Block | None = None
        self.statement = statement
        """None if the program or an `ExitStack` calls the exit method."""


_prepared_exits: WeakValueDictionary[object, Exit] = WeakValueDictionary()


class ExitMethod:
    """An `__exit__` or `__aexit__` that knows its block, in whichever thread or task it is called.

    `with` and `ExitStack` look up the exit method before they call the enter method. Each lookup makes a new `Exit`,
    which the enter method finds by the place that both are called from.
    """

    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, lock: object, kind: object = None) -> Callable[..., Any]:
        frame = sys._getframe(1)
        while frame.f_code.co_name in LOOKUP_HELPERS and frame.f_back:
            frame = frame.f_back
        _prepared_exits[_place(frame)] = own_exit = Exit(Statement() if is_entering_with(frame) else None)
        method = partial(self._method, *([] if lock is None else [lock]), own_exit=own_exit)
        if own_exit.statement:  # Not an argument, because a traceback keeps those alive.
            vars(method)["anchor"] = own_exit.statement.anchor
        return method


def prepared_exit() -> Exit | None:
    """Returns the exit that the caller of an enter method has just looked up, once, as a line may enter more locks."""
    return _prepared_exits.pop(_place(sys._getframe(2)), None)


def _place(frame: FrameType) -> object:
    return id(frame), frame.f_code, frame.f_globals.get("__name__") == "contextlib" or frame.f_lineno


class OpenBlocks:
    """The open blocks of one `Lock`. Each step is one atomic operation of a list, so it needs no mutex."""

    def __init__(self) -> None:
        self._known: list[Block] = []
        self._anonymous: list[Block] = []
        """The blocks that were entered by a direct call. Their exits do not say which of them has ended."""
        self._left: list[Block] = []

    def __reduce__(self) -> tuple[Any, ...]:
        """A copy of a `Lock` holds nothing."""
        return OpenBlocks, ()

    def add(self, block: Block, own_exit: Exit | None) -> None:
        if own_exit:
            own_exit.block = block
        (self._known if own_exit else self._anonymous).append(block)

    def leave(self, own_exit: Exit | None, user: object) -> tuple[Block | None, list[Block]]:
        """Returns the block that this exit ends, if that is known or `user` has entered one, and those to release.

        Anonymous blocks are released when the last of them has ended.
        """
        if own_exit and own_exit.block and _take(self._known, own_exit.block):
            return own_exit.block, [own_exit.block]
        if not self._anonymous:
            self._anonymous += [block for block in self._known.copy() if _take(self._known, block)]
        # Only the number of anonymous blocks counts, so any of them may be removed.
        self._left.append(self._anonymous.pop())
        left = self._left.copy()
        open_blocks = self._anonymous.copy()
        own = [block for block in open_blocks + left[::-1] if block.user == user and block.is_open]
        over = [] if open_blocks else [block for block in left if _take(self._left, block)]
        return own[-1] if own else over[0] if len(over) == 1 else None, over


def _take(blocks: list[Block], block: Block) -> bool:
    with suppress(ValueError):
        blocks.remove(block)
        return True
    return False
