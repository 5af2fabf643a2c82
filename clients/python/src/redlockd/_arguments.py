"""Reads names and flags as programs pass them: as enum members, lazy strings, or strings from the environment."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Any

from ._system import new_mutex

FALSE_WORDS = frozenset({"", "0", "f", "false", "n", "no", "none", "null", "off"})

_first_warning = new_mutex()
"""Never released, so only one caller in a process gets it."""


def plain(value: Any) -> Any:
    """Returns the characters of any kind of string as a plain `str`, and other values unchanged.

    `str()`, f-strings and `urlencode` turn a member of a `(str, Enum)` into `Key.STOCK` instead of its value.
    `str.__str__` would refuse a proxy, such as Django's `SimpleLazyObject`.
    """
    if isinstance(value, str):
        return value.encode("utf-8", "surrogatepass").decode("utf-8", "surrogatepass")
    return value


def is_on(flag: object) -> bool:
    """Returns the truth of a flag, where a string such as "false" means what it says."""
    return bool(flag) and str(plain(flag)).strip().lower() not in FALSE_WORDS


def warn_if_renamed(keys: Sequence[str]) -> None:
    """Logs the first set of this process that clients before 0.7.0 lock under other names."""
    if len(keys) == 1:
        return
    for key in keys:
        if str(key) != plain(key) and _first_warning.acquire(blocking=False):
            logging.getLogger("redlockd").warning(
                "this set locks %r, but clients before 0.7.0 lock %r instead, so it does not exclude their sets: "
                "stop those processes, and pass plain strings, such as an enum's .value, to silence this warning",
                plain(key),
                str(key),
            )
