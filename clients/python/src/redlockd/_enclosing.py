"""Finds the block that encloses the running code.

A context variable has the blocks that were entered before, also by the thread or task that has started this one. But a
generator shares the context of whoever resumes it, so its blocks count only while it is on the stack.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator

from ._block import Block, blocks_of_generators, innermost_block, is_caller
from ._lease import Lease
from ._owner import FrameId, frames_from, identify


def current_lease() -> Lease:
    """Returns the lease of the innermost block that encloses this code.

    A function with a lock as its decorator gets its fencing token from here, and so does the code that it calls. The
    block of a suspended generator does not enclose the code that iterates it. Raises `LookupError` if there is no
    block, or if a generator makes it unclear which of several is meant.
    """
    if block := _block_of_running_generator():
        return block.lease
    blocks = filter(_may_enclose, _entered_blocks())
    if (block := next(blocks, None)) is None:
        raise LookupError("this code runs under no lock")
    if _is_doubtful(block) and (outer := next(blocks, None)):
        raise _unclear(block, outer)
    if earlier := _resumed_inside(block):
        raise _unclear(earlier, block)
    return block.lease


def _entered_blocks() -> Iterator[Block]:
    """Yields the blocks of this context, innermost first.

    The first may have ended. A thread or task that has inherited it keeps its lease, so that `check` stops the work.
    """
    block = innermost_block()
    while block:
        yield block
        block = block.open_outer


def _may_enclose(block: Block) -> bool:
    """Returns False if the caller has left the block, or iterates its generator."""
    if not is_caller(block.user):
        return True
    if block.owner.is_generator:
        return block.is_open and block.owner.caller not in _stack()
    return not block.is_interrupted


def _is_doubtful(block: Block) -> bool:
    """Returns whether a generator that is not on the stack may keep the block open for itself alone.

    Another thread or task cannot tell whether that generator has started it. Nor does the stack show whether a
    generator provides a resource, as for dependency injection, or its first item has only been read elsewhere. Such a
    block still counts if it is the only open one, so that providers and the generator's own tasks keep working.
    A task that has outlived its own block therefore gets the generator's lease too.
    """
    frame, is_generator, caller = block.owner
    return is_generator or (caller is not None and {frame, caller}.isdisjoint(_stack()))


def _resumed_inside(block: Block) -> Block | None:
    """Returns an earlier block that a helper has entered for a generator, if that generator now runs inside `block`.

    If the block has outlived its generator, a new generator of the same function can get the same frame id. The call
    is then refused needlessly.
    """
    candidates = []
    earlier = block.open_outer
    while earlier:
        if earlier.owner.caller and not earlier.owner.is_generator:
            candidates.append(earlier)
        earlier = earlier.open_outer
    if not candidates or block.owner.frame not in (stack := _stack()):
        return None
    inside = set(stack[: stack.index(block.owner.frame)])
    return next((candidate for candidate in candidates if candidate.owner.caller in inside), None)


def _block_of_running_generator() -> Block | None:
    """Returns the block that is nearest on the stack, if it belongs to a generator."""
    if not blocks_of_generators:
        return None
    stack = _stack()
    entered = [block for block in _entered_blocks() if block.is_open]
    in_functions = {block.owner.frame for block in entered if not block.owner.is_generator}
    for frame in stack:
        if frame in in_functions:
            break
        if block := Block.innermost_in(frame):
            # A later block whose function is not on the stack may run in a task of an event loop inside the generator.
            for later in entered[: entered.index(block)] if block in entered else ():
                if not later.owner.is_generator and later.owner.frame not in stack:
                    raise _unclear(block, later)
            return block
    return None


def _stack() -> list[FrameId]:
    return list(map(identify, frames_from(sys._getframe(1))))


def _unclear(in_generator: Block, other: Block) -> LookupError:
    return LookupError(
        f"this code may run under the lock {in_generator.lease.key}, which a generator has taken, or under "
        f"{other.lease.key}: pass it the lease that it needs"
    )
