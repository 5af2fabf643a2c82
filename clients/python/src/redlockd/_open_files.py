"""The limit on the open files of this process, which its connections count against."""

from __future__ import annotations

import errno
import math
import os
import sys

from ._errors import Unavailable

if sys.platform != "win32":
    import resource


class OutOfFiles(Unavailable):
    """The request was not sent, and no gateway is to blame."""


def soft_limit() -> float:
    """Returns how many files the process may have open. The program can change that at any time."""
    if sys.platform == "win32":
        return math.inf
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return math.inf if limit == resource.RLIM_INFINITY else limit


def lack_of_files(error: BaseException) -> OutOfFiles | None:
    """Returns the error for a request that has failed with `error`, if the reason is that no descriptor is left."""
    if not _is_exhausted(error) and not _is_exhausted(error.__cause__):
        try:  # A DNS lookup without a descriptor reports an unknown name instead.
            os.close(os.open(os.devnull, os.O_RDONLY))
            return None
        except OSError as probed:
            if not _is_exhausted(probed):
                return None
    lack = OutOfFiles(
        f"Too many open files: this process may have {soft_limit()}, and each request needs one."
        " Raise the limit with ulimit -n, or wait for fewer locks at a time"
    )
    lack.__cause__ = error
    return lack


def _is_exhausted(error: BaseException | None) -> bool:
    return isinstance(error, OSError) and error.errno in (errno.EMFILE, errno.ENFILE)
