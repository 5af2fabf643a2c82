"""Distributed locks with fencing tokens, from a redlockd gateway.

    import redlockd

    locks = redlockd.Client("http://127.0.0.1:8080")

    with locks.lock("accounts/7") as lease:
        for row in rows:
            lease.check()
            if db.execute("UPDATE … WHERE fence <= ?", (lease.token,)).rowcount == 0:
                raise RuntimeError("a later holder has already written")
        db.commit()

The lease is renewed in the background. If the lock is lost all the same, `check` raises `Lost` before another caller
can have it, and the task of an `async with` is cancelled. `Lost` at the end of the block undoes no commit.
"""

from ._client import Client
from ._enclosing import current_lease
from ._errors import Locked, Lost, RedlockdError, Refused, Unavailable
from ._lease import Lease
from ._lock import Lock
from ._state import Holder, LockState
from ._tenure import ReleaseRequest

__all__ = [
    "Client",
    "Holder",
    "Lease",
    "Lock",
    "LockState",
    "Locked",
    "Lost",
    "RedlockdError",
    "Refused",
    "ReleaseRequest",
    "Unavailable",
    "current_lease",
]
