"""Finds the function or generator whose `with` statement enters a lock, also through other context managers."""

from __future__ import annotations

from collections.abc import Iterator
from inspect import CO_ASYNC_GENERATOR, CO_GENERATOR
from itertools import filterfalse
from types import CodeType, FrameType
from typing import NamedTuple

from ._waiting import run

# A generator expression has no `with`, so it can only enter a lock for its caller.
ENTERING = {"__enter__", "__aenter__", "enter_context", "enter_async_context", "enter_until", "<genexpr>"}

FrameId = tuple[int, CodeType]
"""A reference to the frame would keep its variables alive, and with them an abandoned generator."""


class Owner(NamedTuple):
    frame: FrameId
    is_generator: bool
    """Whether it can yield inside the block. The generator of a pytest fixture counts as a function."""
    caller: FrameId | None
    """For a generator, the function that iterates it, unless that is a context manager or a fixture. For a function,
    the nearest generator that has called it, which may keep the block open after the function has returned."""


def identify(frame: FrameType) -> FrameId:
    return id(frame), frame.f_code


def frames_from(frame: FrameType | None) -> Iterator[FrameType]:
    while frame:
        yield frame
        frame = frame.f_back


def find_owner(start: FrameType, *, is_statement: bool) -> Owner:
    """Returns the owner of a block that is being entered in this frame, by a `with` statement or by a call."""
    frames = filterfalse(_enters_for_its_caller, frames_from(start))
    owner = next(frames, start)
    if not _may_yield(owner):
        ends_in_owner = is_statement and owner is next(filterfalse(_is_entering, frames_from(start)), None)
        generator = None if ends_in_owner else next(filter(_may_yield, frames), None)
        return Owner(identify(owner), False, generator and identify(generator))
    consumer = next(filterfalse(_is_iterator, frames_from(owner)), None)
    if _is_contextlib(consumer) or _is_pytest(consumer):
        consumer = None
    return Owner(identify(owner), True, consumer and identify(consumer))


def _is_entering(frame: FrameType) -> bool:
    return frame.f_code.co_name in ENTERING or frame.f_code is run.__code__


def _enters_for_its_caller(frame: FrameType) -> bool:
    return _is_entering(frame) or (_is_generator(frame) and _is_contextlib(frame.f_back))


def _is_iterator(frame: FrameType) -> bool:
    return _is_generator(frame) or frame.f_code.co_name in ("__next__", "__anext__")


def _may_yield(frame: FrameType) -> bool:
    return _is_generator(frame) and not _is_pytest(frame.f_back)


def _is_generator(frame: FrameType) -> bool:
    return bool(frame.f_code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR))


def _is_contextlib(frame: FrameType | None) -> bool:
    return _module(frame) == "contextlib"


def _is_pytest(frame: FrameType | None) -> bool:
    """Also recognizes the plugins for asynchronous fixtures."""
    return _module(frame).startswith(("_pytest.", "pytest_", "anyio."))


def _module(frame: FrameType | None) -> str:
    return str(frame and frame.f_globals.get("__name__"))
