"""Releases a lease."""

from __future__ import annotations

import sys

from ._clock import now
from ._errors import Lost, RedlockdError, Unavailable
from ._exit import spawn_release
from ._gateways import Gateways
from ._http import Request
from ._request import LockRequest
from ._system import spawn
from ._waiting import Flag, Waiter, blocking, run

RESPONSE_TIMEOUT = 1.0
PAUSE = 0.1
RELEASE_SECONDS = 5.0
# For a lease that is over, or was probably never granted.
CANCEL_SECONDS = 1.0


async def release(gateways: Gateways, request: LockRequest, within: float, waiter: Waiter) -> RedlockdError | None:
    """Releases a lease. Returns `Lost` if it had ended before, and another error if no gateway can release it.

    If the caller is cancelled or interrupted, a thread finishes the release.
    """
    end, attempts = now() + (0 if sys.is_finalizing() else within), 0
    delete = Request("DELETE", request.release(), request.lease_id, RESPONSE_TIMEOUT)
    may_have_arrived = False
    try:
        while True:
            attempts += 1
            try:
                _, body = await gateways.call(delete, waiter, end)
                break
            except Lost as error:  # The next holder has the lock.
                return None if _is_released(error.answer.get("ended"), is_retry=may_have_arrived) else error
            except RedlockdError as error:
                may_have_arrived |= not isinstance(error.__cause__, ConnectionRefusedError)
                # A refused token may just be replaced.
                if not (isinstance(error, Unavailable) or error.code == "unauthorized") or end < now() + PAUSE:
                    return error
            if len(gateways.servers) <= attempts:
                await waiter(Flag(), PAUSE * attempts)
    except BaseException:
        release_in_background(gateways, request, within)
        raise
    if body.get("released") or _is_released(body.get("ended"), is_retry=attempts > 1):
        return None
    return Lost("it had ended before it was released", "lease_expired", body)


def _is_released(ended: object, *, is_retry: bool) -> bool:
    """Returns whether a lease that is gone counts as released, because an earlier attempt may have ended it."""
    return ended == "released" or (is_retry and ended != "forced")


def release_in_background(gateways: Gateways, request: LockRequest, within: float) -> None:
    """Releases from a thread. The exit does not wait for the cleanup of a failed acquire, which mostly fails too."""
    start = spawn if request.token is None else spawn_release
    start(lambda: run(release(gateways, request, within, blocking)))
