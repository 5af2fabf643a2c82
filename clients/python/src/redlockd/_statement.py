"""Notices that a `with` statement is over, even if its exit method has never run.

A signal handler can raise anywhere, as for Ctrl-C or the time limit of a job. After a long C call at the end of a
block, it raises before the first line of `__exit__`, where no `try` can help. But the interpreter holds the exit method
for just as long as the statement runs.
"""

from __future__ import annotations

import sys
from dis import EXTENDED_ARG, opmap
from types import FrameType

# The instructions that look up an exit method, in the versions of Python that have them.
WITH_OPCODES = {opmap.get(name) for name in ("SETUP_WITH", "BEFORE_WITH", "BEFORE_ASYNC_WITH", "LOAD_SPECIAL")}
HAS_REFERENCE_COUNTS = hasattr(sys, "getrefcount")


def is_entering_with(frame: FrameType) -> bool:
    """Returns whether a frame begins a `with` statement. Other code may drop an exit method, and keep the lock."""
    code, offset = frame.f_code.co_code, frame.f_lasti
    if not 0 <= offset < len(code):  # A frame of compiled code, as from Nuitka, may have no bytecode.
        return False
    while code[offset] == EXTENDED_ARG:  # Up to Python 3.10, the offset is that of the instruction's prefix.
        offset += 2
    return code[offset] in WITH_OPCODES


class Statement:
    """A statement that runs for as long as someone else refers to its `anchor`.

    A weak reference would end too early: the garbage collector clears it before it closes an abandoned generator, whose
    `finally` clauses still need the lock.
    """

    def __init__(self) -> None:
        self.anchor = object()
        self._own_references = self._count_references()

    def is_over(self) -> bool:
        """Returns whether the statement has ended, or awaits its `__aexit__`. Always False on PyPy."""
        return HAS_REFERENCE_COUNTS and self._count_references() <= self._own_references

    def _count_references(self) -> int:
        return sys.getrefcount(self.anchor) if HAS_REFERENCE_COUNTS else 0
