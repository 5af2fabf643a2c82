"""Finds the function or generator whose `with` statement enters a lock, also through other context managers."""

from __future__ import annotations

from enum import Enum, auto
from inspect import CO_ASYNC_GENERATOR, CO_GENERATOR
from types import CodeType, FrameType
from typing import NamedTuple

from ._waiting import run

ENTER_METHODS = {"__enter__", "__aenter__", "enter_context", "enter_async_context", "enter_until"}

FrameId = tuple[int, CodeType]
"""A reference to the frame would keep its variables alive, and with them an abandoned generator."""


class Kind(Enum):
    FUNCTION = auto()
    """Nothing else runs in its thread or task until the block ends. A fixture of pytest counts as one too."""
    GENERATOR = auto()
    """It can yield inside the block, to code that the block does not enclose."""
    DELEGATE = auto()
    """A generator that a context manager or fixture resumes, which may or may not pass its `yield` on."""


class Owner(NamedTuple):
    frame: FrameId
    kind: Kind


def identify(frame: FrameType) -> FrameId:
    return id(frame), frame.f_code


def find_owner(frame: FrameType) -> Owner:
    """Returns the owner of a block that is being entered in this frame."""
    while frame.f_back and (_is_entering(frame) or (_is_generator(frame) and _is_contextlib(frame.f_back))):
        frame = frame.f_back
    if not _is_generator(frame) or (frame.f_back and _is_pytest(frame.f_back)):
        return Owner(identify(frame), Kind.FUNCTION)
    driver = frame
    while driver.f_back and _is_generator(driver):
        driver = driver.f_back
    return Owner(identify(frame), Kind.DELEGATE if _is_contextlib(driver) or _is_pytest(driver) else Kind.GENERATOR)


def _is_entering(frame: FrameType) -> bool:
    return frame.f_code.co_name in ENTER_METHODS or frame.f_code is run.__code__


def _is_generator(frame: FrameType) -> bool:
    return bool(frame.f_code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR))


def _is_contextlib(frame: FrameType) -> bool:
    return frame.f_globals.get("__name__") == "contextlib"


def _is_pytest(frame: FrameType) -> bool:
    """Also recognizes the plugins for asynchronous fixtures."""
    return str(frame.f_globals.get("__name__")).startswith(("_pytest.", "pytest_", "anyio."))
