"""Reads names and flags as programs pass them: as enum members, lazy strings, or strings from the environment."""

from __future__ import annotations

from typing import Any

FALSE_WORDS = frozenset({"", "0", "f", "false", "n", "no", "none", "null", "off"})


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
