"""State that a forked child must not inherit, because it has none of its parent's threads.

The process id reveals a fork. A fork hook is not enough, because uWSGI runs none.
"""

from __future__ import annotations

import os
from typing import Any, TypeVar

State = TypeVar("State")

_states: dict[int, dict[type, Any]] = {}
"""One instance of each class, under the id of this process. `setdefault` is atomic, so no mutex is needed."""

if hasattr(os, "register_at_fork"):  # A child may get the id of an ancestor that has ended.
    os.register_at_fork(after_in_child=_states.clear)


def per_process(kind: type[State]) -> State:
    """Returns this process's instance of a class. Threads may race to create it, so that must have no side effects."""
    process = os.getpid()
    try:
        state: State = _states[process][kind]
    except KeyError:
        for ancestor in _states.copy().keys() - {process}:
            _states.pop(ancestor, None)
        state = _states.setdefault(process, {}).setdefault(kind, kind())
    return state
