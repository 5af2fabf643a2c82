"""The limit on the threads of this process. Each request in flight needs one."""

from __future__ import annotations

import math
import sys
from contextlib import suppress
from pathlib import Path, PurePosixPath

if sys.platform == "linux":
    import resource

MEMBERSHIPS = Path("/proc/self/cgroup")
CGROUPS = Path("/sys/fs/cgroup")


def user_limit() -> float:
    """Returns `ulimit -u`, where that counts threads."""
    if sys.platform != "linux":
        return math.inf
    limit, _ = resource.getrlimit(resource.RLIMIT_NPROC)
    return math.inf if limit == resource.RLIM_INFINITY else limit


def container_limit() -> float:
    """Returns the lowest `pids.max` of the cgroups that this process is in, as far as it can see them."""
    limit = math.inf
    with suppress(OSError, ValueError):
        for line in MEMBERSHIPS.read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if controllers in ("", "pids"):  # cgroup v2, or v1
                own = PurePosixPath(path.lstrip("/"))
                for group in (own, *own.parents):
                    with suppress(OSError, ValueError):  # The group has no such file, or its value is "max".
                        limit = min(limit, int((CGROUPS / controllers / group / "pids.max").read_text()))
    return limit
